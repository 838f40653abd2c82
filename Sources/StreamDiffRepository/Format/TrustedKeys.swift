/// Reads the public keys of `--trust`: PEM blocks or `ed25519:` texts, in any mix. Lines that begin with "#" are comments,
/// and texts may be separated by commas.
package enum TrustedKeys {
  package static let maximumCount: Int = 16

  private static let pemStart: [UInt8] = Array("-----BEGIN ".utf8)
  private static let textStart: [UInt8] = Array(VerifyingKey.textPrefix.utf8)

  /// One value of `--trust` for all these keys.
  package static func text(of keys: [VerifyingKey]) -> String {
    keys.map(\.description).joined(separator: ",")
  }

  /// - Returns: the keys in their order, each once; none if the text does not begin with one.
  /// - Throws: `.refused` if a further key cannot be used. Leaving it out would show only when it is needed.
  package static func parse(_ text: [UInt8]) throws(RepositoryError) -> [VerifyingKey] {
    var keys: [VerifyingKey] = []
    var others: [(number: Int, text: [UInt8])] = []
    for (number, entry) in zip(1..., entries(in: text)) {
      guard let key = VerifyingKey(text: entry) else {
        others.append((number, entry))
        continue
      }
      if !keys.contains(key) { keys.append(key) }
    }
    guard !keys.isEmpty else { return [] }
    for (number, entry) in others {
      let secret = SigningKey(pem: entry)
      if let secret, keys.contains(secret.verifyingKey) { continue }
      let problem = secret == nil ? "is not a complete Ed25519 public key" : "is a private key"
      throw RepositoryError(.refused, "key \(number) of --trust \(problem): copy it again from its .pub file")
    }
    guard keys.count <= maximumCount else {
      throw RepositoryError(.refused, "--trust has \(keys.count) keys, and the limit is \(maximumCount)")
    }
    return keys
  }

  private static func entries(in text: [UInt8]) -> [[UInt8]] {
    var bytes: [UInt8] = []
    // Files that were joined may each have had a byte order mark.
    for line in text.filter({ $0 < 0x80 }).split(separator: UInt8(ascii: "\n")) {
      // A key that was pasted into YAML may be indented, which PEM does not allow.
      let content = line.drop { $0 == UInt8(ascii: " ") || $0 == UInt8(ascii: "\t") }
      bytes += content.prefix { $0 != UInt8(ascii: "#") }.filter { $0 != UInt8(ascii: ",") }
      bytes.append(UInt8(ascii: "\n"))
    }
    let starts = bytes.indices.filter {
      bytes[$0...].starts(with: pemStart) || bytes[$0...].starts(with: textStart)
    }
    return zip(starts, starts.dropFirst() + [bytes.count]).map {
      Array(bytes[$0..<$1]) + [UInt8(ascii: "\n")]
    }
  }
}
