import StreamDiffCore
import Testing

@Suite("Read policy")
struct ReadPolicyTests {
  /// A row has a kind of read, its consistencies, the states of the replica, and the route for each state of the keyspace.
  /// `*` stands for all values. `copy` is the copy after it has caught up, and `!` marks a refusal.
  private static let table = """
    kind   consistency        replica                        ordinary   groupOwns  storeOwns  copySuspended storeSuspended moved
    get    linearizable       leader                         state      state      store      store         !suspended     !moved
    get    linearizable       follower                       state      leader     leader     leader        leader         leader
    get    linearizable       unconfirmed,withdrawn          leader     leader     leader     leader        leader         leader
    get    local              leader,follower,unconfirmed    state      state      state      state         state          !moved
    get    local              withdrawn                      !withdrawn !withdrawn !withdrawn !withdrawn    !withdrawn     !withdrawn
    get    snapshot           *                              snapshot   snapshot   snapshot   snapshot      snapshot       snapshot
    scan   linearizable       leader                         state      state      store      store         !suspended     !moved
    scan   linearizable       follower                       state      leader     leader     leader        leader         leader
    scan   linearizable       unconfirmed,withdrawn          leader     leader     leader     leader        leader         leader
    scan   local              leader,follower,unconfirmed    state      state      state      state         state          !moved
    scan   local              withdrawn                      !withdrawn !withdrawn !withdrawn !withdrawn    !withdrawn     !withdrawn
    scan   snapshot           *                              snapshot   snapshot   snapshot   snapshot      snapshot       snapshot
    proof  linearizable       leader                         state      state      copy       !suspended    !suspended     !moved
    proof  linearizable       follower,unconfirmed,withdrawn leader     leader     leader     leader        leader         leader
    proof  local              leader,follower,unconfirmed    state      state      state      state         state          !moved
    proof  local              withdrawn                      !withdrawn !withdrawn !withdrawn !withdrawn    !withdrawn     !withdrawn
    proof  snapshot           *                              snapshot   snapshot   snapshot   snapshot      snapshot       snapshot
    watch  linearizable,local leader,follower,unconfirmed    state      state      state      !suspended    !suspended     !moved
    watch  linearizable,local withdrawn                      !withdrawn !withdrawn !withdrawn !withdrawn    !withdrawn     !withdrawn
    watch  snapshot           *                              !fixed     !fixed     !fixed     !fixed        !fixed         !fixed
    pull   linearizable       leader                         state      state      state      state         state          state
    pull   linearizable       follower                       state      leader     leader     leader        leader         leader
    pull   linearizable       unconfirmed,withdrawn          leader     leader     leader     leader        leader         leader
    pull   local              leader,follower,unconfirmed    state      state      state      state         state          state
    pull   local              withdrawn                      !withdrawn !withdrawn !withdrawn !withdrawn    !withdrawn     !withdrawn
    pull   snapshot           *                              snapshot   snapshot   snapshot   snapshot      snapshot       snapshot
    files  linearizable       leader                         state      state      state      state         state          state
    files  linearizable       follower                       state      leader     leader     leader        leader         leader
    files  linearizable       unconfirmed,withdrawn          leader     leader     leader     leader        leader         leader
    files  local              leader,follower,unconfirmed    state      state      state      state         state          state
    files  local              withdrawn                      !withdrawn !withdrawn !withdrawn !withdrawn    !withdrawn     !withdrawn
    files  snapshot           *                              snapshot   snapshot   snapshot   snapshot      snapshot       snapshot
    export linearizable       leader                         state      state      state      state         state          state
    export linearizable       follower,unconfirmed,withdrawn leader     leader     leader     leader        leader         leader
    export local              leader,follower,unconfirmed    state      state      state      state         state          state
    export local              withdrawn                      !withdrawn !withdrawn !withdrawn !withdrawn    !withdrawn     !withdrawn
    export snapshot           *                              snapshot   snapshot   snapshot   snapshot      snapshot       snapshot
    mirror linearizable,local leader                         state      state      copy       !suspended    !suspended     !moved
    mirror linearizable,local follower,unconfirmed,withdrawn leader     leader     leader     leader        leader         leader
    mirror snapshot           *                              !fixed     !fixed     !fixed     !fixed        !fixed         !fixed
    """.split(separator: "\n").map { $0.split(separator: " ").map(String.init) }

  private static let routes: [String: ReadPolicy.Route] = [
    "snapshot": .serve(.snapshot), "state": .serve(.state), "store": .serve(.store),
    "copy": .serve(.caughtUpCopy), "leader": .leader, "!fixed": .refuse(.snapshotIsFixed),
    "!withdrawn": .refuse(.withdrawn), "!suspended": .refuse(.suspended), "!moved": .refuse(.moved),
  ]

  @Test("each kind of read has the route that the table gives, in every state")
  func everyRoute() throws {
    for kind in ReadPolicy.Kind.allCases {
      for consistency in ReadPolicy.Consistency.allCases {
        for replica in ReadPolicy.ReplicaState.allCases {
          let names = ["\(kind)", "\(consistency)", "\(replica)"]
          let rows = Self.table.filter { row in
            zip(row, names).allSatisfy { $0 == "*" || $0.split(separator: ",").contains($1[...]) }
          }
          try #require(rows.count == 1, "the table needs exactly one row for \(names)")
          for keyspace in ReadPolicy.KeyspaceState.allCases {
            let column = try #require(
              Self.table[0].firstIndex(of: "\(keyspace)"), "no column for \(keyspace)")
            let expected = try #require(Self.routes[rows[0][column]])
            let route = ReadPolicy.route(kind, consistency, on: replica, of: keyspace)
            #expect(route == expected, "\(names) of a keyspace in state \(keyspace)")
          }
        }
      }
    }
  }

  @Test("the steps of a migration lead to each state of a keyspace")
  func keyspaceStates() throws {
    let cutover: [MigrationAction] = [
      .advance(.tail), .advance(.shadow), .freeze, .switchOwner(freeze: LogIndex(3)),
    ]
    let cases: [(origin: MigrationSide, steps: [MigrationAction], state: ReadPolicy.KeyspaceState)] = [
      (.group, [], .groupOwns),
      (.group, Array(cutover.dropLast()), .groupOwns),
      (.group, [.suspend(.clone)], .groupOwns),
      (.group, cutover, .storeOwns),
      (.group, cutover + [.finish], .moved),
      (.store, [], .storeOwns),
      (.store, Array(cutover.dropLast()), .storeOwns),
      (.store, cutover, .groupOwns),
      (.store, [.suspend(.massDeletion)], .copySuspended),
      (.store, [.suspend(.storeReplaced)], .storeSuspended),
      (.store, [.suspend(.clone)], .storeSuspended),
      (.store, [.suspend(.storeAbandoned)], .groupOwns),
      (.store, [.suspend(.massDeletion), .finish], .moved),
    ]
    #expect(ReadPolicy.KeyspaceState(nil) == .ordinary)
    for (origin, steps, state) in cases {
      var record = MigrationRecord(
        id: MigrationID(high: 1, low: 2), plan: MigrationPlan(store: "redis://store", origin: origin),
        home: MigrationHome(nil, inode: 1))
      for (number, step) in steps.enumerated() {
        let next = record.applying(step, of: record.epoch, at: LogIndex(UInt64(number + 1)))
        record = try #require(next)
      }
      #expect(ReadPolicy.KeyspaceState(record) == state, "from the \(origin) after \(steps)")
    }
  }
}
