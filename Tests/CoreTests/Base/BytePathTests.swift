import StreamDiffCore
import Testing

@Suite struct BytePathTests {
  @Test(
    "a path has a name, a parent and parents",
    arguments: [
      ("", "", "", []), ("a", "a", "", []), ("a/", "", "", []), ("/a", "a", "/", ["/"]),
      ("a/b/c.txt", "c.txt", "a/b/", ["a/", "a/b/"]), ("a/b/", "", "a/", ["a/"]),
      ("e\u{301}/\u{301}x", "\u{301}x", "e\u{301}/", ["e\u{301}/"]),
    ] as [(String, String, String, [String])])
  func parts(text: String, name: String, parent: String, parents: [String]) {
    let path = BytePath(text)
    #expect(Array(path.name) == Array(name.utf8))
    #expect(path.parent == Array(parent.utf8))
    #expect(path.parents == parents.map { Array($0.utf8) })
    #expect(path.parentText == (parent.isEmpty ? nil : parent))
  }
}
