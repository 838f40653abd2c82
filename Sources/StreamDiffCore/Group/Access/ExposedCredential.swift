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

  /// - Parameter directory: the source; `nil` if the file is the entire source.
  package static func refusal(of files: [ExposedCredential], in directory: String?, isRelease: Bool) -> String
  {
    let facts = files.map { "\(printable($0.path)) is \($0.what)" }.joined(separator: ", ")
    let pronoun = files.count == 1 ? "it" : "them"
    var text =
      isRelease
      ? "\(facts), and every machine would get \(pronoun), so nothing was published"
      : "\(facts), and every reader of the keyspace would get \(pronoun), so nothing was pushed; --allow credentials "
        + "sends \(pronoun)"
    guard let directory else { return text }
    text += isRelease ? ": move \(pronoun) out of \(directory), or add" : ". To leave \(pronoun) out, add"
    return text + files.map { " --exclude \(shellQuoted($0.pattern))" }.joined()
  }

  /// The refusal of a file that has the credential somewhere in its bytes.
  package func refusalOfContent(canBeExcluded: Bool) -> String {
    let fact = "\(printable(path)) contains \(what), and every reader would get it, so it was not sent"
    return "\(fact): remove it from the file"
      + (canBeExcluded ? ", or add --exclude \(shellQuoted(pattern))" : "")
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
