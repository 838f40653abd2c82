import StreamDiffCore
import Testing

@Suite struct VersionReplayTests {
  /// The keyspace became versioned at index 5, and version n was published at index 10 n.
  private func replay(after index: UInt64, retained: [UInt64], adopted: Bool = false) -> VersionReplay? {
    let note = VersionNote(session: SessionID(high: 1, low: 1), time: 0, writer: "test")
    let versions = retained.map { number in
      var version = VersionRecord(
        number: VersionNumber(number), position: .empty, index: LogIndex(10 * number), note: note)
      version.isAdopted = adopted && number == 1
      return version
    }
    return VersionReplay(after: LogIndex(index), since: LogIndex(5), in: versions)
  }

  private func steps(_ replay: VersionReplay?) -> String? {
    replay?.steps.map { "\($0.old?.description ?? "none")>\($0.new.number)" }.joined(separator: " ")
  }

  @Test("a watcher gets one step for each retained version that it lacks")
  func missingVersions() {
    #expect(steps(replay(after: 7, retained: [1, 2])) == "none>v1 v1>v2")
    #expect(steps(replay(after: 20, retained: [1, 2, 3, 6])) == "v2>v3 v3>v6")
    #expect(steps(replay(after: 65, retained: [1, 6])) == "")
    #expect(steps(replay(after: 7, retained: [])) == "")
  }

  @Test("a watcher cannot resume where it may have seen a forgotten version", arguments: [3, 7, 25, 30, 45])
  func forgottenVersions(index: UInt64) {
    #expect(replay(after: index, retained: [3, 5]) == nil)
  }

  @Test("adopted content is no change, and only earlier writes come from the log")
  func adoption() {
    let early = replay(after: 4, retained: [1, 2], adopted: true)
    #expect(early?.logEnd == LogIndex(5) && early?.adopted?.number == .first && steps(early) == "v1>v2")
    let late = replay(after: 5, retained: [1, 2], adopted: true)
    #expect(late?.logEnd == nil && steps(late) == "v1>v2")
  }
}
