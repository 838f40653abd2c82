import StreamDiffCore
import Testing

struct MirrorChannelTests {
  /// Versions from v1 on, each with the content that one letter stands for.
  private func versions(_ contents: String) -> [VersionRecord] {
    contents.utf8.enumerated().map { offset, letter in
      VersionRecord(
        number: VersionNumber(UInt64(offset + 1)),
        position: KeyspacePosition(root: SHA256.digest([letter]), entries: 1, bytes: 1), index: .zero,
        note: VersionNote(session: SessionID(high: 0, low: 1), time: 0, writer: "test"))
    }
  }

  private func choice(for content: String, among versions: [VersionRecord]) -> UInt64? {
    var origin = MirrorOrigin(
      MirrorIdentity(group: GroupID(high: 0, low: 1)), keyspaceID: 1, kind: .directory, index: .zero)
    origin.channel = .stable
    origin.root = SHA256.digest(Array(content.utf8))
    return origin.channelVersion(among: versions)?.number.rawValue
  }

  @Test("among equal versions, a channel takes its own, then its previous one, then the newest")
  func preference() {
    var retained = versions("aaab")
    retained[0].tags = [.canary]
    #expect(choice(for: "a", among: retained) == 3)
    retained[1].formerTags = [.stable]
    #expect(choice(for: "a", among: retained) == 2)
    retained[0].tags = [.stable]
    #expect(choice(for: "a", among: retained) == 1)
  }

  @Test("content is copied unless a complete version has it")
  func missingContent() {
    var retained = versions("ab")
    retained[0].hasUnfinishedPush = true
    #expect(choice(for: "a", among: retained) == nil)
    #expect(choice(for: "c", among: retained) == nil)
  }
}
