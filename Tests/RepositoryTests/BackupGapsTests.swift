import StreamDiffCore
import StreamDiffRepository
import StreamDiffPublish
import Testing

@Suite("What a backup lacks")
struct BackupGapsTests {
  private static func manifest(_ text: String, _ gaps: BackupGaps) throws -> RepositoryManifest {
    let message = RepositoryManifest.message(text, with: gaps)
    return try RepositoryManifest(
      decoding: RepositoryManifest(version: 1, time: 0, message: message, origin: .push, keyspaces: [])
        .encoded)
  }

  @Test("a manifest keeps the gaps apart from the user's message")
  func roundTrip() throws {
    var gaps = BackupGaps()
    gaps.add(.keyspace, of: KeyspaceName("logs")!)
    gaps.add(.versions([VersionNumber(1), VersionNumber(4)]), of: KeyspaceName("site")!)
    gaps.add(.changes(since: 7), of: KeyspaceName("site")!)
    #expect(gaps.encoded() == "logs site:1,4 site@7")
    let manifest = try Self.manifest("incomplete: nightly", gaps)
    #expect(manifest.gaps == gaps && manifest.userMessage == "incomplete: nightly")
    #expect(try Self.manifest("incomplete: nightly", BackupGaps()).gaps.isEmpty)
  }

  @Test(
    "only missing tagged versions leave a restore of the newest content complete",
    arguments: [
      ("site:1,4", ""), ("site:+9 site:4", "site:+9"), ("logs site@7", "logs site@7"), ("a:1 +2", "+2"),
    ])
  func restores(stored: String, affecting: String) {
    let gaps = BackupGaps(decoding: stored)
    #expect(gaps.affectingRestore(withVersions: false).encoded() == affecting)
    #expect(gaps.affectingRestore(withVersions: true).encoded() == stored)
  }

  @Test("gaps that do not fit a message are counted")
  func limit() throws {
    var gaps = BackupGaps()
    for number in 0..<500 { gaps.add(.keyspace, of: KeyspaceName("keyspace-\(number)")!) }
    let read = try Self.manifest(String(repeating: "é", count: 512), gaps).gaps
    #expect(read.unlisted > 0 && read.listed.count + read.unlisted == 500)
    #expect(read.listed == Array(gaps.listed.prefix(read.listed.count)))
  }

  @Test("random text never reads as a complete backup, and what is read encodes to itself")
  func randomText() {
    var random = SplitMix64(seed: 1)
    for _ in 0..<5000 {
      let text =
        "a"
        + (0..<Int.random(in: 0..<12, using: &random)).map { _ in "a19:,@+ é".randomElement(using: &random)! }
      let gaps = BackupGaps(decoding: text)
      #expect(!gaps.isEmpty && BackupGaps(decoding: gaps.encoded()) == gaps, "\(text)")
    }
  }
}
