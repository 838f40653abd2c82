package import StreamDiffCore

/// The keys of one `StoreScope` in etcd or Redis.
///
/// Any number of tasks may call a store at once. It connects on demand, and each request has a timeout. It never sends
/// a write again whose outcome is unknown. Methods throw `StoreError`. A cancelled write has an unknown outcome.
///
/// A migration opens one store per epoch and calls `fence` first. From then on a write fails if a later epoch has
/// fenced the store, and a key is reported absent, or a scan complete, only if the guard key still existed afterwards.
package protocol ExternalStore: Sendable {
  var address: StoreAddress { get }
  var scope: StoreScope { get }
  /// The result of `fence`, updated with the highest revision seen since. Pass it to the next epoch's `fence`.
  var identity: StoreIdentity? { get }
  /// Set if `fence` accepted the store but could not raise the guard key, because the store refused the write. Reads and
  /// the feed then work, but writes and `prepareSwitch` fail with this error, whose code is `.full`.
  var fenceRefusal: StoreError? { get }

  /// Whether the store would refuse to raise the guard key now.
  func refusesFence() async throws -> Bool

  /// Checks, without writing, that the store can take part in a migration.
  /// - Throws: `.unsuitable` if it evicts keys or lacks a command.
  func preflight() async throws -> StoreDescription

  /// Checks, without writing, the rights and the space that a migration needs to start.
  /// - Returns: warnings for the operator.
  /// - Throws: `.denied`, or `.full` if the store could not be fenced.
  func review() async throws -> [String]

  /// Whether the store refuses puts because it is out of memory or quota.
  func isFull() async throws -> Bool

  /// Why a store that can be read refuses all writes, even deletions; `nil` if it does not.
  func writeRefusal() async throws -> String?

  /// Reads the next page of all keys. A key that exists throughout the scan appears at least once. Redis has no order.
  func scan(from cursor: StoreCursor) async throws -> StorePage

  /// Reads the next page of the keys that also have `prefix`, in key order.
  /// - Returns: `nil` if the store has no key order.
  func orderedScan(of prefix: [UInt8], from cursor: StoreCursor) async throws -> StorePage?

  /// Reads the present content of each key, in the order given.
  func read(_ keys: [[UInt8]]) async throws -> [StoreRecord]

  /// Applies one write if its expectations hold, and stores the receipt atomically with it.
  func write(_ write: StoreWrite, receipt: StoreReceipt?) async throws -> StoreOutcome

  /// Applies writes to distinct keys. Each is atomic; the batch is not.
  /// - Returns: one outcome for each write.
  func write(_ writes: [StoreWrite]) async throws -> [StoreOutcome]

  /// Reads the clocks by which the store expires keys.
  /// - Throws: `.unsuitable` if the store has no deadlines.
  func clock() async throws -> StoreClock

  /// Raises the guard key to the claim's epoch. Once this returns, no write of an older epoch can take effect.
  /// - Parameter identity: what an earlier call returned; `nil` accepts the store as it is and creates the guard key.
  /// - Throws: `.fenced` if a later epoch came first, `.replaced` if the store does not match `identity`.
  func fence(_ claim: StoreClaim, expecting identity: StoreIdentity?) async throws -> StoreIdentity

  /// Reads the migration's marks, and then the servers' state. Only raising the marks needs `fence`.
  func observe(_ claim: StoreClaim, raising step: StoreMarkStep?) async throws -> StoreObservation

  /// Whether the migration has ever fenced this store, as far as the store remembers.
  func holdsGuard(of claim: StoreClaim) async throws -> Bool

  /// All receipts of the migration, by rising ordinal.
  func receipts() async throws -> [StoreReceipt]

  /// Removes exactly these receipts.
  func remove(_ receipts: [StoreReceipt]) async throws

  /// Starts to collect the keys that change from now on. It needs `fence`.
  func openFeed() async throws -> any StoreFeed

  /// Checks that ownership can change now, and waits until the store's replicas have our writes.
  /// - Throws: `.unavailable` while slots move or replicas lag.
  func prepareSwitch(within timeout: Duration) async throws

  /// Removes the guard key, the marks and the receipts, and no user data. It needs `fence`; later writes fail.
  func cleanUp() async throws

  func close() async
}

/// The queue of keys that changed in a store, by our own writes too. A key is queued once, however often it changes.
///
/// A change of a key's deadline queues it too. So does its expiry, but only once Redis notices it, which can take minutes
/// unless the key is read.
///
/// `take` reads present values. So a task that calls `take` and `scan` in any order, one at a time, never sees a key
/// go back to an older value. After any error the feed is incomplete: close it, open another, and scan again.
package protocol StoreFeed: Sendable {
  /// The number of queued keys.
  var pending: Int { get }
  /// How long the oldest queued key has waited.
  var lag: Duration { get }
  /// The feed reports no change up to this revision; 0 if the store has no revisions.
  var startRevision: Int64 { get }

  /// Returns when a key is queued, the feed has failed, the task is cancelled or `timeout` has passed.
  func wait(atMost timeout: Duration) async

  /// Removes the oldest keys, at most `limit` and fewer if values are large, and reads them. It does not wait for changes.
  func take(atMost limit: Int) async throws -> [StoreRecord]

  /// Waits until every change that the store acknowledged before this call is queued, and checks the store's identity.
  /// - Returns: `pending`. The caller has seen all those changes once it has taken that many records.
  func barrier() async throws -> Int

  func close() async
}
