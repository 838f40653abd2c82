/// Composes the text that a leader records as the writer of a version, a tag's move or a running push.
///
///     <alice> root@laptop, process 4711      a client with a certificate
///     root@laptop, process 4711              a cleartext client
///     mirror of group … <alice>              a mirror, which members recognize by its first words
///
/// Angle brackets appear only around the name of a verified certificate. The text is printable ASCII within
/// `KeyspaceWriter.maximumNameBytes`, so it is stored unchanged.
///
/// Only the leader writes the brackets, and it replaces those in a client's text with `?`, so a client cannot pose as
/// another.
package enum WriterText {
  /// Holds the longest common name (64, RFC 5280 appendix A.1), and leaves space for a mirror's text.
  private static let nameBytes: Int = 72
  /// Hexadecimal digits of the digest that keeps two shortened names apart.
  private static let digestDigits: Int = 16

  /// - Parameters:
  ///   - claim: the text that the client has sent.
  ///   - identity: `nil` for a client without a certificate.
  package static func client(claiming claim: String, verifiedAs identity: CallerIdentity?) -> String {
    let prefix = identity.map { "<\(name(of: $0))> " } ?? ""
    return prefix + unverified(claim, beside: prefix)
  }

  /// - Parameter text: begins with `VersionNote.mirrorPrefix`.
  package static func mirror(_ text: String, verifiedAs identity: CallerIdentity?) -> String {
    let suffix = identity.map { " <\(name(of: $0))>" } ?? ""
    return unverified(text, beside: suffix) + suffix
  }

  /// A writer without ids and process numbers, such as "ci on laptop" or "root@laptop".
  package static func short(_ writer: String) -> String {
    var claim = writer[...]
    var label: String?
    if let open = writer.firstIndex(of: "<"), let close = writer[open...].firstIndex(of: ">") {
      let name = String(writer[writer.index(after: open)..<close])
      label = TokenName(name)?.label ?? name
      if open == writer.startIndex { claim = writer[close...].dropFirst(2) }
    }
    if writer.hasPrefix(VersionNote.mirrorPrefix) {
      return label.map { "the mirror (\($0))" } ?? "the mirror"
    }
    if let comma = claim.lastIndex(of: ","), claim[comma...].hasPrefix(", process ") {
      claim = claim[..<comma]
    }
    guard let label else { return String(claim) }
    guard let at = claim.lastIndex(of: "@") else { return claim.isEmpty ? label : "\(label) (\(claim))" }
    return "\(label) on \(claim[at...].dropFirst())"
  }

  private static func unverified(_ text: String, beside verified: String) -> String {
    let bytes = text.utf8.prefix(KeyspaceWriter.maximumNameBytes - verified.utf8.count)
    return String(decoding: bytes.map { isAllowed($0) ? $0 : UInt8(ascii: "?") }, as: UTF8.self)
  }

  private static func name(of identity: CallerIdentity) -> String {
    let bytes = Array(identity.description.utf8)
    let name = bytes.map { isAllowed($0) ? String(Unicode.Scalar($0)) : "\\x\(String($0, radix: 16))" }
      .joined()
    guard name.utf8.count > nameBytes else { return name }
    let ending = "...\(SHA256.digest(bytes).description.prefix(digestDigits))"
    return String(name.prefix(nameBytes - ending.count)) + ending
  }

  private static func isAllowed(_ byte: UInt8) -> Bool { 0x20..<0x7f ~= byte && !"<>".utf8.contains(byte) }
}
