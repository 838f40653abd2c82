import StreamDiffCore
import Testing

struct MessageLayoutTests {
  private static let pieces: [String] = [
    "`streamdiff rollback site --to v1`", "--allow secrets,kept-back", "'- my files/'",
    #"--exclude '/bob'\''s old key' --exclude '/a b'"#,
  ]

  @Test("a message breaks between words, and indents what continues")
  func words() {
    let text = "the keyspace's version is gone:\n  日本語 の 名前 is missing\n"
    let rows = ["the keyspace's", "  version is", "  gone:", "  日本語 の 名前", "    is missing", ""]
    #expect(MessageLayout.wrapped(text, to: 16) == rows.joined(separator: "\n"))
  }

  @Test("what a user may copy stays whole at every width", arguments: pieces)
  func copied(piece: String) {
    for width in 1...80 {
      let text = "add \(piece) and try again\n/docs/my old notes.txt\nTo go back: streamdiff rollback site"
      let wrapped = MessageLayout.wrapped(text, to: width)
      #expect(wrapped.contains(piece) && wrapped.contains("\n/docs/my old notes.txt\n"), "\(wrapped)")
      #expect(wrapped.hasSuffix("streamdiff rollback site"), "\(wrapped)")
      #expect(wrapped.split(whereSeparator: \.isWhitespace) == text.split(whereSeparator: \.isWhitespace))
    }
  }
}
