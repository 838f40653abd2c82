import Foundation
import Glibc
import Simulator
import StreamDiffCore
import StreamDiffFiles
import Testing

@testable import FilesSupport

@Suite struct RootedDirectoryTests {
  @Test("each path leads to its own entry, in any order", arguments: Seed.chosen(count: 3))
  func paths(seed: Seed) throws {
    let scratch = try ScratchDirectory()
    var random = SplitMix64(seed: seed.number)
    // The names are prefixes of each other, and the deep paths have more parents than stay open.
    let starts = ["", String(repeating: "a/", count: 62)]
    var paths: [String] = []
    for _ in 0..<40 {
      var path = starts[Int.random(in: starts.indices, using: &random)]
      for _ in 0..<Int.random(in: 1...5, using: &random) {
        path += String(repeating: "a", count: Int.random(in: 1...2, using: &random)) + "/"
      }
      try FileManager.default.createDirectory(atPath: scratch.sub(path), withIntermediateDirectories: true)
      paths += [path, path + "missing/file"]
    }
    let tree = try RootedDirectory(directory: scratch.path)
    for path in (paths + paths).shuffled(using: &random) {
      let expected = PathText.status(scratch.sub(path))?.st_ino
      #expect((try? tree.status(of: Array(path.utf8)))?.st_ino == expected, "\(path)")
      #expect((try? tree.directStatus(of: Array(path.utf8)))?.st_ino == expected, "\(path)")
    }
    extendLifetime(scratch)
  }

  @Test(
    "a path keeps its bytes as text",
    arguments: [
      [], Array("plain/caf\u{e9}".utf8), Array("\u{10FE80}\u{10FFFF}".utf8), [0x61, 0xe9, 0x62],
      [0xf4, 0x8f],
    ] as [[UInt8]])
  func text(path: [UInt8]) {
    #expect(PathText.bytes(PathText.string(path)) == path)
  }
}
