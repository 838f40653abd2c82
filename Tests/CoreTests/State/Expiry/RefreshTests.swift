import StreamDiffCore
import Testing

@Suite("Clients get a chance to refresh")
struct RefreshTests {
  /// The phase in each half second from 100 s on, as a letter.
  private func phases(_ conditions: (Int) -> RefreshWindow.Conditions?) -> String {
    var window = RefreshWindow(length: .seconds(2), timers: RaftTimers())
    let letters: [RefreshWindow.Phase: String] = [.interrupted: "i", .refreshing: "r", .expiring: "E"]
    return (0..<12).map { step in
      conditions(step).flatMap { letters[window.phase(under: $0, now: .milliseconds(100_000 + 500 * step))] }
        ?? "-"
    }.joined()
  }

  private func leader(since: Int = 0, silence: Int? = 0, isFull: Bool = false) -> RefreshWindow.Conditions {
    .init(
      leadingSince: .seconds(since), quorumSilence: silence.map { .milliseconds($0) },
      refusesRefreshes: isFull)
  }

  @Test("a group waits after an election, an outage and a pause, and a single server does not")
  func interruptions() {
    #expect(phases { _ in leader(since: 100) } == "rrrrEEEEEEEE")
    #expect(phases { _ in leader(since: 100, silence: nil) } == "EEEEEEEEEEEE")
    #expect(phases { leader(silence: $0 < 4 ? 500 * $0 : 0) } == "EEEiEEEEEEEE")
    #expect(phases { leader(silence: $0 < 6 ? 500 * $0 : 0) } == "EEEiiirrrEEE")
    #expect(phases { 1..<6 ~= $0 ? nil : leader() } == "E-----rrrrEE")
    #expect(phases { 1..<6 ~= $0 ? nil : leader(silence: nil) } == "E-----EEEEEE")
  }

  @Test(
    "expiry pauses while refreshes are refused, and for a while afterwards", arguments: [0, nil] as [Int?])
  func refusals(silence: Int?) {
    #expect(phases { leader(silence: silence, isFull: 1..<5 ~= $0) } == "EiiiirrrEEEE")
  }

  @Test("a period releases the keys that were due at its start, in the stored format")
  func heldExpiry() {
    var controls = ControlTable()
    let released = (1...7).map { second in
      var held = HeldExpiry(in: controls)
      held.countSecond(at: KeyDeadline(clamping: UInt64(second)), ofPeriod: 3)
      controls[HeldExpiry.key] = held.encode()
      return held.released?.unixMilliseconds
    }
    #expect(released == [nil, nil, nil, 1, 1, 1, 4])
    #expect(HeldExpiry.key == ControlKey(kind: .zones, keyspace: KeyspaceName(".held-expiry.0")))
    let fields: [UInt8] = [4, 7, 1]
    #expect(controls[HeldExpiry.key] == fields.flatMap { [$0, 0, 0, 0, 0, 0, 0, 0] })
  }

  @Test("only a write that changes a deadline alone counts as a refresh")
  func classes() throws {
    func command(_ operation: Operation, in name: KeyspaceName = .default) throws -> Command {
      .operations(
        OperationBatch(keyspace: name, kind: .plain, operations: try EncodedOperations([operation])))
    }
    func put(_ value: [UInt8], expecting old: [UInt8], deadline: KeyDeadline? = .latest) throws -> Command {
      var hash = SHA256()
      let digest = EntryDigest.of(key: [1], value: old, using: &hash)
      return try command(Operation(key: [1], expectation: .digest(digest), value: value, deadline: deadline))
    }
    let large = [UInt8](repeating: 0, count: 70_000)
    let refreshes = try [
      put([2], expecting: [2]),
      command(Operation(settingDeadline: .latest, of: [1]), in: KeyspaceName.default.deadlines),
    ]
    let others = try [
      put([2], expecting: [3]), put([2], expecting: [2], deadline: nil), put(large, expecting: large),
      command(Operation(key: [1], value: [2], deadline: .latest)),
    ]
    #expect(refreshes.allSatisfy { $0.spaceDemand == .deletion })
    #expect(others.allSatisfy { $0.spaceDemand == .newData })
  }
}
