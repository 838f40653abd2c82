/// Quotes text as one word for a POSIX shell.
package func shellQuoted(_ text: String) -> String {
  let parts = text.unicodeScalars.map { $0 == "'" ? "'\\''" : String($0) }
  return "'\(parts.joined())'"
}

/// Joins words to a command that a user can paste into a shell. It quotes only those that need it.
package func shellCommandLine(_ words: [String]) -> String {
  words.map { isPlainWord($0) ? $0 : shellQuoted($0) }.joined(separator: " ")
}

/// Whether a shell and systemd both take the text literally, as one word.
package func isPlainWord(_ text: String) -> Bool {
  !text.isEmpty && text.allSatisfy { $0.isASCII && ($0.isLetter || $0.isNumber || "/._-:=,@+".contains($0)) }
}
