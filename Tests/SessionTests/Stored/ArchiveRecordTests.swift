import StreamDiffCore
import Testing
import StreamDiffSession

struct ArchiveRecordTests {
  /// An empty file that is a hard link to `first`.
  private func record(linkedTo first: String) -> [UInt8] {
    var bytes: [UInt8] = [1, 1, 1, 0xa4, 1]
    bytes += repeatElement(0, count: 21)
    bytes.append(littleEndian: UInt16(first.utf8.count))
    bytes += first.utf8
    bytes += repeatElement(0, count: 15)
    return bytes
  }

  @Test(
    "a hard link names an earlier file inside the tree",
    arguments: ["../a", "/a", "a/../../b", "a/", "m", "z"])
  func hardLink(invalid: String) throws {
    let path = Array("m".utf8)
    #expect(
      try DirectoryRecord(decoding: record(linkedTo: "a/b"), path: path).encode() == record(linkedTo: "a/b"))
    #expect(throws: FileError.self) { try DirectoryRecord(decoding: record(linkedTo: invalid), path: path) }
  }

  @Test("the top directory has a record only with attributes")
  func top() throws {
    _ = try DirectoryRecord(decoding: [1, 2, 1, 0xed, 1] + [UInt8](repeating: 0, count: 25), path: [])
    #expect(throws: FileError.self) { try DirectoryRecord(decoding: [1, 2, 0, 0xed, 1], path: []) }
  }
}
