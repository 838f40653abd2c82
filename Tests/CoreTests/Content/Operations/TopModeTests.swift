import StreamDiffCore
import Testing

@Suite("The mode of a top directory")
struct TopModeTests {
  private let group = TopMode(ofDirectory: 0o750)

  @Test(
    "a directory is private unless others can list and enter it",
    arguments: [
      (0o755, 0o777), (0o705, 0o777), (0o700, 0o700), (0o500, 0o700), (0o2750, 0o750), (0o711, 0o711),
    ] as [(UInt16, UInt16)])
  func privacy(mode: UInt16, bits: UInt16) {
    #expect(TopMode(ofDirectory: mode).bits == bits)
  }

  @Test("each version keeps its mode, and the stored form stays the same")
  func versions() {
    var history = TopModeHistory()
    history.set(.closed, from: 2)
    history.set(.closed, from: 3)
    history.set(.open, from: 4)
    history.set(group, from: 6)
    #expect((1...7).map { history.mode(of: $0) } == [.open, .closed, .closed, .open, .open, group, group])
    #expect(history.mode(of: nil) == group)
    let stored = Array("2 700\n4 777\n6 750\n".utf8)
    #expect(history.encoded == stored)
    #expect(TopModeHistory(decoding: stored) == history)
    history.set(.open, from: 0)
    #expect(history.encoded.isEmpty)
  }

  @Test("a full history opens no private version")
  func limit() {
    var history = TopModeHistory()
    let versions: ClosedRange<UInt64> = 1...UInt64(3 * TopModeHistory.maximumChanges)
    for version in versions { history.set(version % 2 == 1 ? .closed : .open, from: version) }
    #expect(history.encoded.count { $0 == UInt8(ascii: "\n") } <= TopModeHistory.maximumChanges)
    #expect(versions.allSatisfy { $0 % 2 == 0 || history.mode(of: $0) == .closed })
    #expect(history.mode(of: versions.upperBound) == .open)
  }

  @Test("an unreadable value makes every version private")
  func damage() {
    let history = TopModeHistory(decoding: Array("4 777\nnonsense\n".utf8))
    #expect(history.mode(of: 1) == .closed && history.mode(of: nil) == .closed)
  }
}
