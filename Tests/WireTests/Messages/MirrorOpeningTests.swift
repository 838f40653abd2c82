import NIOCore
import StreamDiffCore
import StreamDiffWire
import Testing

@Suite("What the ends of a mirror require of the first messages")
struct MirrorOpeningTests {
  @Test(
    "an origin needs a root and support for deadlines, and for a channel also its name and its provenance")
  func origin() throws {
    let stable = try #require(VersionTag("stable"))
    var origin = MirrorOrigin(
      MirrorIdentity(group: GroupID(high: 0, low: 1)), keyspaceID: 1, kind: .plain, index: LogIndex(5))
    #expect(!origin.isComplete(for: nil))
    origin.root = SHA256.digest([1])
    #expect(!origin.isComplete(for: nil))
    origin.carriesDeadlines = true
    #expect(origin.isComplete(for: nil))
    #expect(!origin.isComplete(for: stable), "the source has ignored the channel")
    origin.channel = stable
    #expect(!origin.isComplete(for: stable), "the provenance is missing")
  }

  @Test("a target counts as attached only if it takes deadlines", arguments: [false, true])
  func attached(takesDeadlines: Bool) throws {
    // progress { attached { takes_deadlines } }
    let bytes = ByteBuffer(bytes: [0x1a, 4, 0x3a, 2, 0x28, takesDeadlines ? 1 : 0] as [UInt8])
    guard case .progress(let progress) = try MirrorMessage(decoding: bytes) else {
      Issue.record("the message is no progress")
      return
    }
    #expect((progress.attached != nil) == takesDeadlines)
    if takesDeadlines { #expect(MirrorMessage.progress(progress).encode() == bytes) }
  }
}
