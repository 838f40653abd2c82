import StreamDiffCore
import Testing

@Suite struct LinkTargetTests {
  @Test(
    "a relative target leaves the tree if any part of it climbs above the root",
    arguments: [
      ("model", "../../blobs/0", true), ("link", "..", true), ("a/link", "..", false),
      ("a/link", "../b", false), ("a/link", "../../b", true), ("a/b/link", ".././/../c/", false),
      ("link", "a/../../b", true), ("link", "../tree/a", true), ("link", "..a/...", false),
      ("link", "/../etc", false), ("link", ".", false),
    ])
  func leavesTree(path: String, target: String, leaves: Bool) {
    #expect(LinkTarget.leavesTree(Array(target.utf8), from: Array(path.utf8)) == leaves)
  }
}
