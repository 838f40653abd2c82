import StreamDiffCore

/// Recognizes the well-known files of secrets by their paths and their content.
///
/// The scan searches each small file for a key while it hashes the file, and keeps such a file out of its cache. A first
/// release uploads during its scan unless a name gives a secret away, so a key under another name may remain in a draft.
package enum SecretFile {
  /// What makes a file a secret.
  package enum Sign: Sendable {
    case name
    /// Only if `holdsSecret` says so.
    case content
  }

  /// The ends of paths, each with the settings that hold a secret. A file without settings always holds one.
  private static let rules: [String: [String]] = [
    ".netrc": [], "_netrc": [], ".git-credentials": [], ".pgpass": [], ".vault-token": [],
    ".aws/credentials": [],
    ".cargo/credentials": [], ".cargo/credentials.toml": [], ".gem/credentials": [],
    "application_default_credentials.json": [], "config/master.key": [], "config/secrets.yml.key": [],
    "terraform.tfstate": [], "terraform.tfstate.backup": [],
    ".npmrc": ["_authToken", "_auth", "_password"], ".yarnrc.yml": ["npmAuthToken", "npmAuthIdent"],
    ".pypirc": ["password"], ".my.cnf": ["password"], ".s3cfg": ["secret_key"],
    ".aws/config": ["aws_secret_access_key"], ".docker/config.json": ["\"auth\""],
    ".kube/config": ["client-key-data", "token", "password"],
  ]
  private static let endingsByName: [ArraySlice<UInt8>: [String]] = Dictionary(grouping: rules.keys) {
    BytePath($0).name
  }
  /// These words mark a file of variables as a template, or as encrypted.
  private static let harmlessWords: Set<Substring> = [
    "example", "sample", "template", "tmpl", "tpl", "dist", "defaults", "schema", "enc", "encrypted", "gpg",
  ]
  private static let keySuffixes: [String] = ["key", ".pem", ".p12", ".pfx", "token", "token.txt"]

  /// - Returns: `nil` if the path gives no reason to read the file.
  package static func sign(of path: [UInt8], size: UInt64) -> Sign? {
    guard size > 0 else { return nil }
    let name = BytePath(path).name
    if hasVariables(name) {
      return name.starts(with: ".env.".utf8) || name.count == ".env".count ? .name : .content
    }
    if isFrameworkKey(path, named: name) { return .name }
    if let settings = settings(of: path) { return settings.isEmpty ? .name : .content }
    return size <= UInt64(SecretContent.maximumBytes) && isKeyName(name) ? .content : nil
  }

  /// - Parameter content: the first `SecretContent.maximumBytes` of the file.
  package static func holdsSecret(_ content: [UInt8], at path: [UInt8]) -> Bool {
    if content.withUnsafeBytes(SecretContent.holdsKey) { return true }
    guard hasVariables(BytePath(path).name) else {
      return settings(of: path)?.contains { hasValue(for: $0, in: content) } ?? false
    }
    // The textures of Babylon.js end in `.env` too. PowerShell writes text as UTF-16.
    let isText = !content.contains(0) || content.starts(with: [0xff, 0xfe])
    return isText && content.contains(UInt8(ascii: "="))
  }

  /// Whether a file of this name is likely to be a key or a token.
  static func isKeyName(_ name: ArraySlice<UInt8>) -> Bool {
    name.starts(with: "id_".utf8) || keySuffixes.contains { name.ends(with: $0) }
  }

  private static func settings(of path: [UInt8]) -> [String]? {
    let ending = endingsByName[BytePath(path).name]?.first { ("/".utf8 + path)[...].ends(with: "/" + $0) }
    return ending.flatMap { rules[$0] }
  }

  /// Whether a name is `.env`, `.envrc`, or a variant such as `.env.production` or `production.env`.
  private static func hasVariables(_ name: ArraySlice<UInt8>) -> Bool {
    guard name.starts(with: ".env".utf8) || name.ends(with: ".env") else { return false }
    let text = PathText.string(Array(name)).replacing(".env-", with: ".env.").replacing(
      ".env_", with: ".env.")
    let words = text.split(separator: ".")
    let isVariant = words.first == "env" || words.first == "envrc" || words.last == "env"
    return isVariant && words.last != "vault" && harmlessWords.isDisjoint(with: words)
  }

  /// Whether a file decrypts the credentials of an environment of Rails or Symfony. Symfony's projects commit those of `dev`
  /// and `test`.
  private static func isFrameworkKey(_ path: [UInt8], named name: ArraySlice<UInt8>) -> Bool {
    if name.ends(with: ".key") { return path[..<name.startIndex].ends(with: "config/credentials/") }
    return name.ends(with: ".decrypt.private.php") && !name.starts(with: "dev.".utf8)
      && !name.starts(with: "test.".utf8)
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
}

extension ArraySlice<UInt8> {
  func ends(with text: String) -> Bool {
    last == text.utf8.last && suffix(text.utf8.count).elementsEqual(text.utf8)
  }
}
