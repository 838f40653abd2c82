import StreamDiffCore
import StreamDiffWire

extension EtcdStore: RevisionedStore {
  func observe(_ claim: StoreClaim, raising step: StoreMarkStep?) async throws -> StoreObservation {
    let key = EtcdMigrationKeys(claim, behind: scope).mark
    var revision: UInt64?
    func observation(_ held: StoreMark?, isAdvanced: Bool) -> StoreObservation {
      // A restore restarts etcd, so it cannot lie between two requests that one connection answered.
      var seen = StoreObservation(
        marks: [held], isAdvanced: isAdvanced, incarnation: String(session.client.interruptions))
      seen.revision = revision
      return seen
    }
    func raise(to next: StoreMark, if condition: EtcdTransaction.Condition) async throws -> Bool {
      try await session.run(EtcdTransaction(if: [condition], [.put(key, value: next.text)])).succeeded
    }
    func read() async throws -> (mark: StoreMark?, revision: Int64) {
      let response = try await session.read(EtcdRange(key: key))
      revision = UInt64(exactly: response.revision)
      let entry = response.entries.first
      return (entry.flatMap { StoreMark(text: $0.value) }, entry?.modified ?? 0)
    }
    guard let step else { return observation(try await read().mark, isAdvanced: false) }
    do {
      if let least = step.least, try await raise(to: step.next, if: .holds(key, value: least.text)) {
        return observation(least, isAdvanced: true)
      }
      // Each further pass means that a delayed write has raised the mark, so the loop ends.
      while true {
        let held = try await read()
        guard step.replaces(held.mark) else { return observation(held.mark, isAdvanced: false) }
        if try await raise(to: step.next, if: .modified(key, at: held.revision)) {
          return observation(held.mark, isAdvanced: true)
        }
      }
    } catch let error as StoreError where error.code == .full {
      return observation(try await read().mark, isAdvanced: false)
    }
  }

  func holdsAny(of keys: [[UInt8]], unchangedSince revision: UInt64) async throws -> Bool {
    try await entries(keys).contains { entry in entry.map { $0.modified <= revision } ?? false }
  }

  func holdsGuard(of claim: StoreClaim) async throws -> Bool {
    try await !session.read(EtcdRange(key: EtcdMigrationKeys(claim, behind: scope).guardKey)).entries.isEmpty
  }
}

extension EtcdMigrationKeys {
  fileprivate var mark: [UInt8] { all.prefix + "mark".utf8 }
}
