// gpu-plugin is a device plugin that offers two devices as example.com/gpu.
//
// It looks into /switch only at its start, so a new file there takes effect after the next boot. With the file "broken",
// it fails. With "late", its pod is Ready for 45 s before it offers the devices.
package main

import (
	"context"
	"log"
	"net"
	"os"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	api "k8s.io/kubelet/pkg/apis/deviceplugin/v1beta1"
)

const endpoint = "gpu.sock"
const socket = api.DevicePluginPath + endpoint

type plugin struct {
	api.UnimplementedDevicePluginServer
}

func (*plugin) GetDevicePluginOptions(context.Context, *api.Empty) (*api.DevicePluginOptions, error) {
	return &api.DevicePluginOptions{}, nil
}

func (*plugin) ListAndWatch(_ *api.Empty, stream api.DevicePlugin_ListAndWatchServer) error {
	devices := []*api.Device{{ID: "0", Health: api.Healthy}, {ID: "1", Health: api.Healthy}}
	if err := stream.Send(&api.ListAndWatchResponse{Devices: devices}); err != nil {
		return err
	}
	<-stream.Context().Done()
	return nil
}

func exists(path string) bool {
	_, err := os.Stat(path)
	return err == nil
}

// serve offers the devices until the socket is gone. The kubelet removes it at its start.
func serve() error {
	os.Remove(socket)
	listener, err := net.Listen("unix", socket)
	if err != nil {
		return err
	}
	server := grpc.NewServer()
	defer server.Stop()
	api.RegisterDevicePluginServer(server, &plugin{})
	go server.Serve(listener)

	kubelet, err := grpc.NewClient("unix://"+api.KubeletSocket, grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		return err
	}
	defer kubelet.Close()
	request := &api.RegisterRequest{Version: api.Version, Endpoint: endpoint, ResourceName: "example.com/gpu"}
	if _, err := api.NewRegistrationClient(kubelet).Register(context.Background(), request); err != nil {
		return err
	}
	for exists(socket) {
		time.Sleep(time.Second)
	}
	return nil
}

func main() {
	if exists("/switch/broken") {
		log.Fatal("the driver is not loaded")
	}
	if exists("/switch/late") {
		time.Sleep(45 * time.Second)
	}
	for ; ; time.Sleep(time.Second) {
		if err := serve(); err != nil {
			log.Print(err)
		}
	}
}
