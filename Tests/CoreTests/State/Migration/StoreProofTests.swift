import StreamDiffCore
import Testing

@Suite struct StoreProofTests {
  typealias Server = StoreObservation.Server

  private static let mark = StoreMark(token: 5, count: 3)

  private static func seen(
    _ marks: StoreMark?..., isAdvanced: Bool = true, incarnation: String = "a", servers: [Server] = []
  ) -> StoreObservation {
    StoreObservation(marks: marks, isAdvanced: isAdvanced, incarnation: incarnation, servers: servers)
  }

  private static func proof(_ state: MigratingState = .init(origin: .store), servers: [Server] = [])
    -> StoreProof
  {
    StoreProof(continuing: nil, state.record, after: nil).recording(
      seen(nil, servers: servers), advancedTo: mark)
  }

  @Test(
    "every shard must hold the recorded mark, or one that was written after it",
    arguments: [
      (StoreMark(token: 5, count: 3), StoreProof.Verdict.continuous),
      (StoreMark(token: 5, count: 4), .continuous), (StoreMark(token: 6, count: 1), .continuous),
      (StoreMark(token: 5, count: 2), .broken(.lostWrites)),
      (StoreMark(token: 4, count: 9), .broken(.lostWrites)),
      (nil, .broken(.lostWrites)), (StoreMark(token: 8, count: 1), .superseded),
    ] as [(StoreMark?, StoreProof.Verdict)])
  func marks(held: StoreMark?, verdict: StoreProof.Verdict) {
    #expect(
      Self.proof().verdict(on: Self.seen(Self.mark, held), since: "a", token: 7, owner: .store) == verdict)
  }

  @Test("a mark does not vouch for reads from another incarnation, and a replica is not judged by its data")
  func interruptions() {
    var seen = Self.seen(Self.mark, incarnation: "b")
    #expect(Self.proof().verdict(on: seen, since: "a", token: 7, owner: .store) == .interrupted)
    #expect(Self.proof().verdict(on: seen, since: nil, token: 7, owner: .store) == .continuous)
    seen.marks = [nil]
    seen.replica = "r"
    #expect(Self.proof().verdict(on: seen, since: nil, token: 7, owner: .store) == .replica("r"))
  }

  @Test("only evictions that may have taken keys without a TTL break the proof")
  func evictions() {
    func breaks(_ before: Server.Policy, _ now: Server, isWatched: Bool = true, owner: MigrationSide = .store)
      -> Bool
    {
      Self.proof(servers: [Server(id: 1, policy: before, evictedKeys: 10)]).verdict(
        on: Self.seen(Self.mark, servers: [now]), since: isWatched ? "a" : nil, token: 7, owner: owner)
        == .broken(.evicted)
    }
    #expect(breaks(.noEviction, Server(id: 1, policy: .allKeys, evictedKeys: 11)))
    #expect(breaks(.noEviction, Server(id: 1, policy: .noEviction, evictedKeys: 11)))
    #expect(breaks(.allKeys, Server(id: 1, policy: .volatile, evictedKeys: 11)))
    #expect(breaks(.allKeys, Server(id: 2, policy: .noEviction, evictedKeys: 0)))
    #expect(breaks(.noEviction, Server(id: 2, policy: .allKeys, evictedKeys: 0)))
    let reconfigured = Server(id: 1, policy: .volatile, evictedKeys: 11, reconfigurations: 2)
    #expect(breaks(.volatile, reconfigured, isWatched: false))
    #expect(!breaks(.volatile, reconfigured))
    #expect(!breaks(.volatile, Server(id: 1, policy: .volatile, evictedKeys: 11), isWatched: false))
    #expect(!breaks(.noEviction, Server(id: 1, policy: .allKeys, evictedKeys: 10)))
    #expect(!breaks(.noEviction, Server(id: 1, policy: .noEviction, evictedKeys: 0)))
    #expect(!breaks(.noEviction, Server(id: 2, policy: .noEviction, evictedKeys: 0)))
    #expect(!breaks(.noEviction, Server(id: 1, policy: .allKeys, evictedKeys: 11), owner: .group))
  }

  @Test("a failover is allowed only if every epoch since the mark has maintained the proof")
  func coverage() {
    var state = MigratingState(origin: .store)
    let proof = Self.proof(state)
    func claim() -> StoreProof {
      let previous = state.record.epoch
      state.commit(.claim)
      return StoreProof(continuing: proof, state.record, after: previous)
    }
    #expect(claim().allowsFailover)
    let afterUnknownEpoch = claim()
    #expect(!afterUnknownEpoch.allowsFailover && afterUnknownEpoch.mark == Self.mark)
    let full = proof.recording(
      Self.seen(Self.mark, isAdvanced: false), advancedTo: StoreMark(token: 5, count: 4))
    #expect(!full.allowsFailover && full.mark == Self.mark)
    state.commit(.suspend(.storeReplaced))
    state.commit(.resume(MigratingState.home, acceptsLoss: true))
    #expect(claim().mark == nil)
  }

  @Test("a group without disk space still commits a proof")
  func spaceDemand() {
    let update = ControlUpdate(key: StoreProof.key(of: .default), expected: nil, value: Self.proof().encode())
    #expect(Command.control(update).spaceDemand == .upkeep)
  }

  @Test("decoding accepts exactly what encoding produces")
  func coding() {
    var proof = Self.proof(servers: [Server(id: 1, policy: .volatile, evictedKeys: 2, reconfigurations: 3)])
    proof.breach = .evicted
    #expect(StoreProof(decoding: proof.encode()) == proof)
    #expect(StoreMark(text: Self.mark.text) == Self.mark)
    #expect(StoreProof(decoding: proof.encode() + [0]) == nil)
    #expect(StoreMark(text: Self.mark.text + [UInt8(ascii: "0")]) == nil)
  }
}
