/// A credential in the source of a push. `publish` refuses it, and so does `push` unless its user allows that for a backup.
package struct ExposedCredential: Equatable, Sendable {
  package enum Kind: Equatable, Sendable {
    /// A credential of the command, with its flag or a description such as "the TLS key".
    case own(String)
    /// A private key in the directory of this CA file. The path is printable.
    case besideAuthority(String)
    /// A file that holds a token for any group.
    case token
    /// The private key of one of the command's CAs.
    case authorityKey
  }

  /// The path in the keyspace.
  package let path: [UInt8]
  package let kind: Kind

  package init(path: [UInt8], kind: Kind) { (self.path, self.kind) = (path, kind) }

  /// - Parameter canBeExcluded: false if the file is the entire source.
  package static func refusal(of files: [ExposedCredential], canBeExcluded: Bool, isRelease: Bool) -> String {
    let facts = files.map { "\(printable($0.path)) is \($0.what)" }.joined(separator: ", ")
    let pronoun = files.count == 1 ? "it" : "them"
    var text =
      isRelease
      ? "\(facts), and every machine would get \(pronoun), so nothing was published"
      : "\(facts), and every reader of the keyspace would get \(pronoun), so nothing was pushed; --allow credentials "
        + "sends \(pronoun)"
    guard canBeExcluded else { return text }
    text += isRelease ? ": move \(pronoun) out of SOURCE, or add" : ". To leave \(pronoun) out, add"
    return text + files.map { " --exclude \(shellQuoted($0.pattern))" }.joined()
  }

  /// The refusal of a file that has the credential somewhere in its bytes.
  package func refusalOfContent(canBeExcluded: Bool) -> String {
    let fact = "\(printable(path)) contains \(what), and every reader would get it, so it was not sent"
    let remedy =
      canBeExcluded
      ? "remove it from SOURCE, or add --exclude \(shellQuoted(pattern))" : "remove it from the file"
    return "\(fact): \(remedy)"
  }

  private var what: String {
    switch kind {
    case .own(let name): name.hasPrefix("--") ? "the file of \(name)" : name
    case .besideAuthority(let authority): "a private key beside the CA file \(authority)"
    case .token: "a StreamDiff token"
    case .authorityKey: "the private key of the CA"
    }
  }

  /// A pattern that excludes the file. A "?" stands for each character that a terminal or an argument cannot carry.
  package var pattern: String { Self.pattern(for: path) }

  package static func pattern(for path: [UInt8]) -> String {
    let anchored = "/" + Self.escaped(path)
    guard anchored.utf8.count > Glob.maximumBytes else { return anchored }
    return "**/" + Self.escaped(Array(path.split(separator: UInt8(ascii: "/")).last ?? []))
  }

  private static func escaped(_ path: [UInt8]) -> String {
    let hidden: [Unicode.GeneralCategory] = [.control, .format, .privateUse]
    var text = ""
    for character in Glob.characters(of: path) {
      guard let scalar = Unicode.Scalar(character), !hidden.contains(scalar.properties.generalCategory),
        scalar == " " || !scalar.properties.isWhitespace
      else {
        text += "?"
        continue
      }
      // A file of patterns would take a "#" after a space for a comment, and drop a final space.
      let beginsComment = scalar == "#" && text.unicodeScalars.last == " "
      if beginsComment || "*?[]{}\\".unicodeScalars.contains(scalar) { text += "\\" }
      text.unicodeScalars.append(scalar)
    }
    return text.unicodeScalars.last == " " ? String(text.unicodeScalars.dropLast()) + "\\ " : text
  }
}

/// Recognizes the private keys among the files beside a CA file.
package enum PrivateKeyFile {
  /// A larger file is not read. An RSA key of 8,192 bits with a chain of certificates has about half of this.
  package static let maximumBytes = 32 << 10
  /// In a directory with more entries, only files with the names of keys are read, so that a CA file in a directory of data
  /// does not defeat the scan cache.
  package static let maximumNames = 1000

  /// The suffixes of keys that need not be PEM.
  private static let keySuffixes = [".key", ".p12", ".pfx"]
  private static let tokenSuffixes = ["token", "token.txt", ".env"].map { Array($0.utf8) }
  private static let tokenFileSizes = 1000...UInt64(maximumBytes)

  /// Chooses the names in a directory that are worth examining.
  package static func candidates(among names: [[UInt8]]) -> [[UInt8]] {
    guard names.count > maximumNames else { return names }
    let suffixes = keySuffixes + [".pem"]
    return names.filter { name in suffixes.contains { ends(name, with: $0) } }
  }

  /// Whether a file in any directory is worth reading for a token: its name and its size both suggest one.
  package static func mayHoldToken(at path: [UInt8], size: UInt64) -> Bool {
    guard tokenFileSizes.contains(size) else { return false }
    let name = BytePath(path).name
    return name.starts(with: ".env".utf8)
      || tokenSuffixes.contains { name.suffix($0.count).elementsEqual($0) }
  }

  /// Whether a file of this size may be a token and little else, whatever its name is. Few files of a tree have such a size.
  package static func hasSizeOfToken(_ size: UInt64) -> Bool { (1300...1800).contains(size) }

  /// A PEM file (RFC 7468) is judged by its labels, and any other by its name.
  package static func holdsKey(_ content: [UInt8], named name: [UInt8]) -> Bool {
    let lines: [ArraySlice<UInt8>] = content.split { $0 == UInt8(ascii: "\n") || $0 == UInt8(ascii: "\r") }
    let labels: [ArraySlice<UInt8>] = lines.filter { $0.starts(with: "-----BEGIN ".utf8) }
    guard labels.isEmpty else {
      return labels.contains { String(decoding: $0, as: UTF8.self).firstRange(of: "PRIVATE KEY") != nil }
    }
    return !content.isEmpty && keySuffixes.contains { ends(name, with: $0) }
  }

  private static func ends(_ name: [UInt8], with suffix: String) -> Bool {
    name.suffix(suffix.utf8.count).elementsEqual(suffix.utf8)
  }
}
