// addons: small cluster add-ons that fail the way real ones do. Their pods are configured by environment variables.
//
//	addons policy    a validating webhook that admits everything
//	addons injector  a mutating webhook that adds a sidecar to each pod
//	addons metrics   an aggregated API that stays Ready, but returns 503 if the cluster is too new
//	addons operator  exits if the cluster is too new, or if the API is down for longer than a leader's lease
//
//	CA             the PEM certificate and key that sign the serving certificate
//	CERT_LIFETIME  such as 24h; a negative one gives an expired certificate
//	MAX_MINOR      the newest supported minor version of Kubernetes, such as 33
package main

import (
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"fmt"
	"log"
	"net"
	"net/http"
	"os"
	"strconv"
	"sync/atomic"
	"time"
)

const (
	groupVersion  = "metrics.lab.example/v1"
	leaseDuration = 15 * time.Second
	addSidecar    = `[{"op": "add", "path": "/spec/containers/-", "value": {"name": "sidecar", "image": "registry.k8s.io/pause:3.10"}}]`
)

type object = map[string]any

func main() {
	if len(os.Args) != 2 {
		log.Fatal("usage: addons policy|injector|metrics|operator")
	}
	switch name := os.Args[1]; name {
	case "policy":
		serve(name, webhook(""))
	case "injector":
		serve(name, webhook(addSidecar))
	case "metrics":
		serve(name, aggregatedAPI())
	case "operator":
		go operate()
		serve(name, http.NotFoundHandler())
	default:
		log.Fatalf("unknown command %q", name)
	}
}

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

// serve answers the readiness probe on port 8080, and all other requests with TLS on port 8443.
func serve(service string, handler http.Handler) {
	pem := []byte(os.Getenv("CA"))
	ca := must(tls.X509KeyPair(pem, pem))
	template := &x509.Certificate{
		DNSNames:  []string{service + ".addons.svc"},
		NotBefore: time.Now().AddDate(-1, 0, 0),
		NotAfter:  time.Now().Add(must(time.ParseDuration(os.Getenv("CERT_LIFETIME")))),
	}
	leaf := must(x509.CreateCertificate(rand.Reader, template, ca.Leaf, ca.Leaf.PublicKey, ca.PrivateKey))
	config := &tls.Config{Certificates: []tls.Certificate{{Certificate: [][]byte{leaf}, PrivateKey: ca.PrivateKey}}}
	listener := must(tls.Listen("tcp", ":8443", config))

	go func() {
		log.Fatal(http.ListenAndServe(":8080", http.HandlerFunc(func(http.ResponseWriter, *http.Request) {})))
	}()
	log.Fatal(http.Serve(listener, handler))
}

func reply(w http.ResponseWriter, body object) {
	w.Header().Set("Content-Type", "application/json")
	json.NewEncoder(w).Encode(body)
}

func webhook(patch string) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		var review struct{ Request struct{ UID string } }
		if err := json.NewDecoder(r.Body).Decode(&review); err != nil {
			http.Error(w, err.Error(), http.StatusBadRequest)
			return
		}
		response := object{"uid": review.Request.UID, "allowed": true}
		if patch != "" {
			response["patchType"] = "JSONPatch"
			response["patch"] = []byte(patch)
		}
		reply(w, object{"apiVersion": "admission.k8s.io/v1", "kind": "AdmissionReview", "response": response})
	}
}

func aggregatedAPI() http.HandlerFunc {
	var broken atomic.Bool
	go watchVersion(func(tooNew bool, _ error) {
		if tooNew {
			broken.Store(true)
		}
	})
	return func(w http.ResponseWriter, r *http.Request) {
		switch {
		case broken.Load():
			http.Error(w, "unsupported Kubernetes version", http.StatusServiceUnavailable)
		case r.URL.Path == "/apis/"+groupVersion:
			samples := object{"name": "samples", "kind": "Sample", "namespaced": false, "verbs": []string{"get"}}
			reply(w, object{"apiVersion": "v1", "kind": "APIResourceList", "groupVersion": groupVersion, "resources": []object{samples}})
		default:
			http.NotFound(w, r)
		}
	}
}

func operate() {
	renewed := time.Now()
	watchVersion(func(tooNew bool, err error) {
		switch {
		case tooNew:
			log.Fatal("unsupported Kubernetes version")
		case err == nil:
			renewed = time.Now()
		case time.Since(renewed) > leaseDuration:
			log.Fatal("leader election lost: ", err)
		}
	})
}

// watchVersion reports every two seconds whether the API server is newer than MAX_MINOR.
func watchVersion(report func(tooNew bool, err error)) {
	newest := must(strconv.Atoi(os.Getenv("MAX_MINOR")))
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(must(os.ReadFile("/var/run/secrets/kubernetes.io/serviceaccount/ca.crt")))
	// New connections reach each API server in turn.
	transport := &http.Transport{DisableKeepAlives: true, TLSClientConfig: &tls.Config{RootCAs: roots}}
	client := &http.Client{Transport: transport, Timeout: 3 * time.Second}
	for {
		minor, err := serverMinor(client)
		report(minor > newest, err)
		time.Sleep(2 * time.Second)
	}
}

func serverMinor(client *http.Client) (int, error) {
	host := net.JoinHostPort(os.Getenv("KUBERNETES_SERVICE_HOST"), os.Getenv("KUBERNETES_SERVICE_PORT"))
	response, err := client.Get("https://" + host + "/version")
	if err != nil {
		return 0, err
	}
	defer response.Body.Close()

	var version struct{ GitVersion string }
	if err := json.NewDecoder(response.Body).Decode(&version); err != nil {
		return 0, err
	}
	var minor int
	_, err = fmt.Sscanf(version.GitVersion, "v1.%d.", &minor)
	return minor, err
}
