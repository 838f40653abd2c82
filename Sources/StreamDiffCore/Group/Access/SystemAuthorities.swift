/// Where Linux distributions keep the bundle of the system's CAs.
package enum SystemAuthorities {
  package static let debian: String = "/etc/ssl/certs/ca-certificates.crt"
  /// Debian's place, Fedora's current and former ones, SUSE's and Alpine's.
  package static let files: [String] = [
    debian, "/etc/pki/ca-trust/extracted/pem/tls-ca-bundle.pem", "/etc/pki/tls/certs/ca-bundle.crt",
    "/etc/ssl/ca-bundle.pem",
    "/etc/ssl/cert.pem",
  ]
}
