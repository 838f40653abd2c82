import CX509
package import StreamDiffCore

extension TLSCredentials {
  /// A CA file may be a bundle of hundreds, and each key makes the search slower.
  private static let searchedAuthorities = 8

  /// This side's certificate, as of the last reload.
  package var ownCertificate: Certificate? { contexts.chain.first }

  /// Finds this client's token, its private key and the keys of its CAs.
  package func secretSearch() -> SecretSearch {
    let contexts = contexts
    var secrets: [SecretSearch.Secret] = []
    if let token = files.token { secrets.append(.init(token.value)) }
    if let mark = contexts.chain.first?.keyMark {
      secrets.append(.init(.own("the private key of this command"), mark: mark))
    }
    let issuers = Set(contexts.chain.map(\.issuer))
    let all: [Certificate] = contexts.chain.dropFirst() + contexts.authorities.certificates
    let ordered = all.filter { issuers.contains($0.name) } + all.filter { !issuers.contains($0.name) }
    for mark in ordered.prefix(Self.searchedAuthorities).compactMap(\.keyMark) {
      secrets.append(.init(.authorityKey, mark: mark))
    }
    return SecretSearch(for: secrets)
  }
}

extension Certificate {
  package var keyID: KeyID? { publicKey.map(KeyID.init(publicKey:)) }

  fileprivate var keyMark: [UInt8]? { publicKey.flatMap(KeyMark.bytes(forPublicKey:)) }

  private var publicKey: [UInt8]? {
    defer { withExtendedLifetime(self) {} }
    guard let bits = X509_get0_pubkey_bitstr(pointer) else { return nil }
    let key = UnsafeBufferPointer(start: ASN1_STRING_get0_data(bits), count: Int(ASN1_STRING_length(bits)))
    return Array(key)
  }
}
