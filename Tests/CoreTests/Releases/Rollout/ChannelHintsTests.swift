import StreamDiffCore
import Testing

@Suite struct ChannelHintsTests {
  @Test("a push misses moved tags and stable, and only stable if it is on another one")
  func push() throws {
    let canary = try #require(VersionTag("canary"))
    let stable = try #require(VersionTag("stable"))
    let release = try #require(VersionTag("release-1"))
    let tags = [canary: true, stable: false, release: false]
    #expect(ChannelHints.missed(byVersionWith: [release], among: tags) == [canary, stable])
    #expect(ChannelHints.missed(byVersionWith: [canary], among: tags) == [stable])
    #expect(ChannelHints.missed(byVersionWith: [canary], among: [canary: true]).isEmpty)
    #expect(ChannelHints.missed(byVersionWith: [stable], among: [canary: true]).isEmpty)
    #expect(ChannelHints.missed(byVersionWith: [], among: [release: false]).isEmpty)
  }

  @Test("a status is quiet about a version that machines get, or that was rolled back")
  func status() {
    var newest = VersionLog.Version(number: 2, root: MerkleTree().root)
    newest.tags = ["beta"]
    #expect(ChannelHints.lacksChannel(newest, hasMovedTag: false, pulled: ["", "stable"]))
    #expect(!ChannelHints.lacksChannel(newest, hasMovedTag: true, pulled: ["stable"]))
    #expect(!ChannelHints.lacksChannel(newest, hasMovedTag: false, pulled: ["beta"]))
    #expect(!ChannelHints.lacksChannel(newest, hasMovedTag: false, pulled: [""]))
    newest.formerTags = ["stable"]
    #expect(!ChannelHints.lacksChannel(newest, hasMovedTag: false, pulled: ["stable"]))
  }
}
