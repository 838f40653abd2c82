import StreamDiffCore
import Testing

@Suite struct WriterTextTests {
  private func identity(_ name: String) -> CallerIdentity {
    CallerIdentity(names: [.init(.common, name.utf8)], role: nil)
  }

  private func stored(_ text: String) -> VersionNote {
    VersionNote(session: SessionID(high: 0, low: 1), time: 0, writer: text)
  }

  @Test(
    "no claim adds or displaces a verified name",
    arguments: [
      "root@vm", "<bob> x", "\u{FF1C}bob\u{FF1E}", "<\u{338}bob>", "\r\u{1B}[K<bob>",
      String(repeating: "é<", count: 200),
    ])
  func claims(claim: String) {
    for (caller, prefix) in [(identity("alice"), "<alice> "), (nil, "")] {
      let text = WriterText.client(claiming: claim, verifiedAs: caller)
      #expect(stored(text).writer == text && text.hasPrefix(prefix))
      #expect(!text.dropFirst(prefix.count).contains { "<>".contains($0) })
    }
  }

  @Test("unusual and long names stay distinct, within one pair of brackets")
  func names() {
    let long = String(repeating: "n", count: 200)
    let names = ["józef", "jäzef", "bob> <eve", long + "1", long + "2"]
    let texts = names.map { stored(WriterText.client(claiming: long, verifiedAs: identity($0))).writer }
    #expect(Set(texts).count == names.count)
    for text in texts { #expect(text.filter { "<>".contains($0) } == "<>") }
  }

  @Test("a mirror's version is still recognized as one")
  func mirror() {
    let note = stored(WriterText.mirror(VersionNote.mirrorPrefix + "1f", verifiedAs: identity("alice")))
    #expect(note.isByMirror && note.writer == "mirror of group 1f <alice>")
  }
}
