//! Verifies the certificate of a server as kubectl does. Unlike rustls, Go also accepts a certificate that is marked as a CA, and
//! one that is itself in the list of trusted certificates. <https://pkg.go.dev/crypto/x509#Certificate.Verify>

use std::path::PathBuf;
use std::sync::Arc;

use kube::client::ConfigExt;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{
    AlgorithmIdentifier, CertificateDer, InvalidSignature, ServerName, SignatureVerificationAlgorithm,
    UnixTime,
};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, ClientConfig, DigitallySignedStruct, Error, RootCertStore, SignatureScheme};

use super::authorities;
use crate::certificate::ca_flag_index;

/// Returns the TLS settings for a server.
pub(super) fn tls(config: &kube::Config) -> Result<ClientConfig, kube::Error> {
    let mut tls = config.rustls_client_config()?;
    let trusted = match &config.root_cert {
        _ if config.accept_invalid_certs => return Ok(tls),
        Some(trusted) => trusted.clone(),
        // There, Go and kube both let the operating system decide.
        None if cfg!(target_os = "macos") => return Ok(tls),
        None => rustls_native_certs::load_native_certs().certs.iter().map(|der| der.to_vec()).collect(),
    };
    let algorithms = tls.crypto_provider().signature_verification_algorithms;
    let verifier = CertificateVerifier { trusted, file: config.root_cert_file.clone(), algorithms };
    tls.dangerous().set_certificate_verifier(Arc::new(verifier));
    Ok(tls)
}

#[derive(Debug)]
struct CertificateVerifier {
    trusted: Vec<Vec<u8>>,
    /// In a pod, the file with the trusted certificates. Kubernetes can replace it at any time.
    file: Option<PathBuf>,
    algorithms: WebPkiSupportedAlgorithms,
}

impl ServerCertVerifier for CertificateVerifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let current = self.file.as_ref().and_then(|file| authorities(&std::fs::read(file).ok()?).ok());
        let trusted = current.as_ref().unwrap_or(&self.trusted);
        // rustls makes all its checks on a copy without the mark of a CA. Only the issuer's signature needs the original.
        let copy = CertificateDer::from(without_ca_mark(certificate));
        let parsed = ParsedCertificate::try_from(&copy)?;
        let of_original = |&algorithm| OfOriginal { algorithm, copy: &copy, original: certificate };
        let algorithms: Vec<OfOriginal<'_>> = self.algorithms.all.iter().map(of_original).collect();
        let algorithms: Vec<&dyn SignatureVerificationAlgorithm> =
            algorithms.iter().map(|one| one as _).collect();
        let mut roots = RootCertStore::empty();
        if trusted.iter().any(|der| der == certificate.as_ref()) {
            // It needs no issuer. rustls checks the dates and the purpose before it looks for one.
            match verify_server_cert_signed_by_trust_anchor(&parsed, &roots, &[], now, &algorithms) {
                Err(Error::InvalidCertificate(CertificateError::UnknownIssuer)) => {}
                other => other?,
            }
        } else {
            roots.add_parsable_certificates(trusted.iter().map(|der| CertificateDer::from(der.as_slice())));
            verify_server_cert_signed_by_trust_anchor(&parsed, &roots, intermediates, now, &algorithms)?;
        }
        verify_server_name(&ParsedCertificate::try_from(certificate)?, name)?;
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12_signature(message, certificate, signature, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, certificate, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

/// Returns a certificate in which `cA` of the extension basicConstraints is false. The length stays the same.
fn without_ca_mark(der: &[u8]) -> Vec<u8> {
    let mut copy = der.to_vec();
    if let Some(index) = ca_flag_index(der) {
        copy[index] = 0;
    }
    copy
}

/// An algorithm that verifies the signature of the original certificate when it gets the signed part of the copy.
#[derive(Debug)]
struct OfOriginal<'a> {
    algorithm: &'static dyn SignatureVerificationAlgorithm,
    copy: &'a [u8],
    original: &'a [u8],
}

impl SignatureVerificationAlgorithm for OfOriginal<'_> {
    fn verify_signature(&self, key: &[u8], message: &[u8], signature: &[u8]) -> Result<(), InvalidSignature> {
        // The signed part is the first field, after a header of at most four bytes.
        let start = (2..=4).find(|&at| self.copy.get(at..).is_some_and(|rest| rest.starts_with(message)));
        let message = start.map_or(message, |at| &self.original[at..at + message.len()]);
        self.algorithm.verify_signature(key, message, signature)
    }

    fn public_key_alg_id(&self) -> AlgorithmIdentifier {
        self.algorithm.public_key_alg_id()
    }

    fn signature_alg_id(&self) -> AlgorithmIdentifier {
        self.algorithm.signature_alg_id()
    }
}
