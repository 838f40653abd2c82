/// Recognizes the well-known files of secrets by their paths and their content.
///
/// The scan recognizes a key while it hashes the file, and keeps that file out of its cache. A first release uploads
/// during its scan unless a name gives a secret away, so a key under another name may remain in a draft.
package enum SecretFile {
  /// What makes a file a secret.
  package enum Sign: Sendable {
    case name
    /// Only if `holdsSecret` says so.
    case content
  }

  private struct Rule {
    /// The end of the file's path.
    let ending: String
    /// The settings that hold a secret; none if the file always does.
    var settings: [String] = []
  }

  /// No more of a file is examined.
  package static let maximumBytes: Int = PrivateKeyFile.maximumBytes

  /// The most text before a key in a file that has no name of a key.
  private static let preambleBytes: Int = 1024
  private static let slash: UInt8 = UInt8(ascii: "/")
  private static let dot: UInt8 = UInt8(ascii: ".")
  private static let rules: [Rule] = [
    Rule(ending: ".netrc"), Rule(ending: "_netrc"), Rule(ending: ".git-credentials"), Rule(ending: ".pgpass"),
    Rule(ending: ".vault-token"), Rule(ending: ".aws/credentials"), Rule(ending: ".cargo/credentials"),
    Rule(ending: ".cargo/credentials.toml"), Rule(ending: ".gem/credentials"),
    Rule(ending: "application_default_credentials.json"), Rule(ending: "config/master.key"),
    Rule(ending: "terraform.tfstate"), Rule(ending: "terraform.tfstate.backup"),
    Rule(ending: ".npmrc", settings: ["_authToken", "_auth", "_password"]),
    Rule(ending: ".yarnrc.yml", settings: ["npmAuthToken", "npmAuthIdent"]),
    Rule(ending: ".pypirc", settings: ["password"]), Rule(ending: ".my.cnf", settings: ["password"]),
    Rule(ending: ".s3cfg", settings: ["secret_key"]),
    Rule(ending: ".aws/config", settings: ["aws_secret_access_key"]),
    Rule(ending: ".docker/config.json", settings: ["\"auth\""]),
    Rule(ending: ".kube/config", settings: ["client-key-data", "token", "password"]),
  ]
  private static let rulesByName: [ArraySlice<UInt8>: [Rule]] = Dictionary(grouping: rules) {
    BytePath($0.ending).name
  }
  private static let settingsName: [UInt8] = Array(".env".utf8)
  /// These words mark a variant of `.env` as a template, or as encrypted.
  private static let harmlessVariants: [String] = [
    "example", "sample", "template", "tmpl", "tpl", "dist", "defaults", "schema", "enc", "gpg", "vault",
  ]
  private static let keyPrefix: [UInt8] = Array("id_".utf8)
  private static let keySuffixes: [[UInt8]] = ["key", ".pem", ".p12", ".pfx"].map { Array($0.utf8) }

  /// - Returns: `nil` if the path gives no reason to read the file.
  package static func sign(of path: [UInt8], size: UInt64) -> Sign? {
    guard size > 0 else { return nil }
    let name = BytePath(path).name
    if isSettingsFile(named: name) { return .name }
    if let rule = rule(for: path) { return rule.settings.isEmpty ? .name : .content }
    return size <= UInt64(maximumBytes) && isKeyName(name) ? .content : nil
  }

  /// - Parameter content: the first `maximumBytes` of the file.
  package static func holdsSecret(_ content: [UInt8], at path: [UInt8]) -> Bool {
    if isKey(content) { return true }
    if let rule = rule(for: path) { return rule.settings.contains { hasValue(for: $0, in: content) } }
    let name = BytePath(path).name
    guard isKeyName(name) else { return false }
    // Public keys and presentations end in `.key` too, so only the content counts for those.
    return PrivateKeyFile.holdsKey(content, named: ends(name, with: Array(".key".utf8)) ? [] : Array(name))
  }

  /// Whether a file is worth a call of `isKey`. It looks at only every fourth byte, which cannot miss five dashes.
  package static func mayBeKey(_ content: RawSpan) -> Bool {
    guard content.byteCount >= 2, content.byteCount <= maximumBytes else { return false }
    let first = unsafe content.unsafeLoad(as: UInt8.self)
    if first == UInt8(ascii: "P") || first == UInt8(ascii: "{") { return true }
    for offset in stride(from: 0, to: min(content.byteCount - 1, preambleBytes + 4), by: 4)
    where unsafe content.unsafeLoadUnaligned(fromByteOffset: offset, as: UInt16.self) == 0x2d2d {
      return true
    }
    return false
  }

  /// Whether a file is a private key, whatever its name is: in PEM, of PuTTY, or of a Google service account. A text that
  /// only quotes the label of a key is none.
  package static func isKey(_ content: [UInt8]) -> Bool {
    if content.starts(with: "-----BEGIN ".utf8) { return PrivateKeyFile.holdsKey(content, named: []) }
    if hasKeyAfterPreamble(content) { return true }
    if content.starts(with: "PuTTY-User-Key-File-".utf8) { return true }
    guard content.first == UInt8(ascii: "{") else { return false }
    let account = Array("\"service_account\"".utf8)
    let isAccount = content.indices.prefix(24).contains { content[$0...].starts(with: account) }
    return isAccount && content.firstRange(of: Array("PRIVATE KEY-----".utf8)) != nil
  }

  /// Whether a label of a private key and a full line of digits follow a comment, such as that of `openssl pkcs12`.
  private static func hasKeyAfterPreamble(_ content: [UInt8]) -> Bool {
    let lines = content.prefix(preambleBytes + 128).split {
      $0 == UInt8(ascii: "\n") || $0 == UInt8(ascii: "\r")
    }
    return zip(lines, lines.dropFirst()).contains { label, digits in
      label.startIndex < preambleBytes && label.starts(with: "-----BEGIN ".utf8) && digits.count >= 64
        && label.reversed().starts(with: "PRIVATE KEY-----".utf8.reversed())
    }
  }

  private static func rule(for path: [UInt8]) -> Rule? {
    rulesByName[BytePath(path).name]?.first { rule in
      ends(([slash] + path)[...], with: [slash] + rule.ending.utf8)
    }
  }

  /// Whether a name is `.env`, or a variant such as `.env.production`.
  private static func isSettingsFile(named name: ArraySlice<UInt8>) -> Bool {
    guard name.starts(with: settingsName) else { return false }
    let words = name.split(separator: dot)
    guard words.first?.count == settingsName.count - 1 else { return false }
    return !words.contains { word in harmlessVariants.contains { word.elementsEqual($0.utf8) } }
  }

  private static func isKeyName(_ name: ArraySlice<UInt8>) -> Bool {
    name.starts(with: keyPrefix) || keySuffixes.contains { ends(name, with: $0) }
  }

  /// Whether a line gives a setting a value of its own, and not a variable or a placeholder.
  private static func hasValue(for setting: String, in content: [UInt8]) -> Bool {
    func isPadding(_ byte: UInt8) -> Bool { " \t\r\"'".utf8.contains(byte) }
    return content.split(separator: UInt8(ascii: "\n")).contains { line in
      guard let first = line.first(where: { !isPadding($0) }), !"#;".utf8.contains(first) else {
        return false
      }
      return line.ranges(of: Array(setting.utf8)).contains { range in
        let rest = line[range.upperBound...].drop(while: isPadding)
        guard let separator = rest.first, "=:".utf8.contains(separator),
          let value = rest.dropFirst().first(where: { !isPadding($0) })
        else { return false }
        return !"$%<{},".utf8.contains(value)
      }
    }
  }

  private static func ends(_ text: ArraySlice<UInt8>, with suffix: [UInt8]) -> Bool {
    text.last == suffix.last && text.suffix(suffix.count).elementsEqual(suffix)
  }
}
