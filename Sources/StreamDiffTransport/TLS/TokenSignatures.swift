import CX509
package import StreamDiffCore

/// Signs `TokenRecord`s with the key of a CA.
struct TokenSigner {
  private let key: PrivateKey

  /// Blocks.
  init(keyAt path: String) throws(TLSError) {
    key = try PrivateKey(pem: try CredentialFile.read(path), path: path)
    guard !sign([0]).isEmpty else { throw TLSError("\(path) cannot sign tokens: it must be an ECDSA key") }
  }

  /// - Returns: nothing if libcrypto fails, so that no member accepts the record.
  func sign(_ message: [UInt8]) -> [UInt8] {
    let context = EVP_MD_CTX_new()
    defer {
      EVP_MD_CTX_free(context)
      ERR_clear_error()
      withExtendedLifetime(key) {}
    }
    var count = Int(EVP_PKEY_get_size(key.pointer))
    var signature = [UInt8](repeating: 0, count: count)
    guard EVP_DigestSignInit(context, nil, EVP_sha256(), nil, key.pointer) == 1,
      EVP_DigestSign(context, &signature, &count, message, message.count) == 1
    else { return [] }
    return Array(signature[..<count])
  }
}

/// Verifies `TokenRecord`s. As with the role in a certificate, only a CA that StreamDiff has made counts.
package struct TokenVerifier: Equatable, Sendable {
  private let authorities: [Certificate]

  init(_ trusted: TrustedAuthorities) {
    authorities = trusted.certificates.filter { $0.hasUnit(Certificate.authorityUnit) }
  }

  package func isAuthentic(_ record: TokenRecord) -> Bool {
    let message = record.signedBytes
    let signature = record.signature
    return authorities.contains { authority in
      let context = EVP_MD_CTX_new()
      defer {
        EVP_MD_CTX_free(context)
        ERR_clear_error()
      }
      return EVP_DigestVerifyInit(context, nil, EVP_sha256(), nil, X509_get0_pubkey(authority.pointer)) == 1
        && EVP_DigestVerify(context, signature, signature.count, message, message.count) == 1
    }
  }
}
