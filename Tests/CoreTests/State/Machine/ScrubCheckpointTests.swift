import Foundation
import StreamDiffCore
import Testing

@Suite("The saved progress of a scrub")
struct ScrubCheckpointTests {
  private static let time = KeyDeadline(clamping: 1_800_000_000_000)
  private static let keys: [[UInt8]?] = [
    nil, [], [0], Array("end".utf8), Array(0...255), Array(repeating: 255, count: 2 * Limits.keyBytes),
  ]

  @Test("every position is read back, and fits the file", arguments: keys.indices)
  func positions(index: Int) {
    let position = ScrubPosition(
      keyspace: KeyspaceName.default.deadlines, next: Self.keys[index], bytes: index)
    let saved = ScrubCheckpoint(began: Self.time, lastCompleted: nil, position: position)
    #expect(ScrubCheckpoint(decoding: saved.encode()) == saved)
    #expect(saved.encode().count <= ScrubCheckpoint.maximumBytes)
  }

  @Test("a file of format 1 is read, and refused after any cut or changed byte")
  func savedFile() throws {
    let path = URL(filePath: #filePath).appending(path: "../../../../Fixtures/scrub-1/scrub")
    let file = Array(try Data(contentsOf: path.standardized))
    let position = ScrubPosition(keyspace: .default, next: [0x61, 0, 0xff], bytes: 4096)
    let expected = ScrubCheckpoint(
      began: Self.time + .seconds(1), lastCompleted: Self.time, position: position)
    #expect(ScrubCheckpoint(decoding: file) == expected)
    for index in file.indices {
      var changed = file
      changed[index] ^= 1
      #expect(ScrubCheckpoint(decoding: changed) == nil)
      #expect(ScrubCheckpoint(decoding: Array(file[..<index])) == nil)
    }
  }
}
