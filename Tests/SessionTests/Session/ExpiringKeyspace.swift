import StreamDiffCore
import Synchronization
@testable import FilesSupport
import StreamDiffSession

/// Values and deadlines in memory. Keys and values are text, and times are milliseconds.
struct ExpiringContent: SyncSource, Equatable {
  struct Entry: Equatable {
    var value: String
    var deadline: UInt64?

    init(_ value: String, until deadline: UInt64? = nil) { (self.value, self.deadline) = (value, deadline) }
  }

  let entries: [String: Entry]
  let tree: MerkleTree
  let deadlines: (any SyncSource)?
  private let values: MapContent

  init(_ entries: [String: Entry]) {
    self.entries = entries
    values = MapContent(
      Dictionary(uniqueKeysWithValues: entries.map { (Array($0.utf8), Array($1.value.utf8)) }))
    tree = values.tree
    var times: [[UInt8]: KeyDeadline] = [:]
    for (key, entry) in entries { times[Array(key.utf8)] = entry.deadline.map(KeyDeadline.init(clamping:)) }
    deadlines = times.isEmpty ? nil : DeadlineTable(times)
  }

  static func == (left: Self, right: Self) -> Bool { left.entries == right.entries }

  var index: LogIndex { .zero }

  func readRecords(from lower: [UInt8], to upper: [UInt8]?, limit: Int, into records: inout [DigestRecord])
    throws
  {
    try values.readRecords(from: lower, to: upper, limit: limit, into: &records)
  }

  func readValues(of keys: [[UInt8]], _ visit: (_ index: Int, _ value: RawSpan) throws -> Void) throws {
    try values.readValues(of: keys, visit)
  }
}

/// A server's keyspace with a clock that the test moves. It serves sessions on its values and on its deadlines.
final class ExpiringKeyspace: ComparedReceiver {
  struct State {
    var entries: [String: ExpiringContent.Entry]
    var now: UInt64
    /// The keyspace of each session so far.
    var sessions: [KeyspaceName] = []
    /// The keys of all puts that were applied to values.
    var written: [String] = []

    mutating func expire() { entries = entries.filter { $1.deadline ?? .max > now } }
  }

  enum Event { case session(KeyspaceName), helloSent, seal }

  private static let pool = ReadPool(threads: 2, queued: 64)
  let state: Mutex<State>
  private let agrees: Bool
  private let expiresKeys: Bool
  private let onEvent: @Sendable (Event, inout State) -> Void

  /// - Parameter onEvent: may move the clock and expire keys. Otherwise due keys stay.
  init(
    _ entries: [String: ExpiringContent.Entry], now: UInt64, agrees: Bool = true, expiresKeys: Bool = true,
    onEvent: @escaping @Sendable (Event, inout State) -> Void = { _, _ in }
  ) {
    state = Mutex(State(entries: entries, now: now))
    (self.agrees, self.expiresKeys, self.onEvent) = (agrees, expiresKeys, onEvent)
  }

  var entries: [String: ExpiringContent.Entry] { state.withLock { $0.entries } }
  var sessions: [KeyspaceName] { state.withLock { $0.sessions } }
  var written: [String] { state.withLock { $0.written } }

  /// Runs a transfer that carries deadlines, unless `change` turns that off.
  @discardableResult
  func receive(
    _ source: [String: ExpiringContent.Entry], _ change: (inout SenderOptions) -> Void = { _ in }
  ) async throws -> SyncReport {
    var options = SenderOptions(keyspace: .default, kind: .plain)
    options.carriesDeadlines = true
    change(&options)
    return try await DeadlineTransfer(ExpiringContent(source), to: self).send(options) { source, options in
      try await call {
        try await SyncSession.runSender(source: source, over: $0, options: options, pool: Self.pool)
      }
    }
  }

  func run(_ comparison: ComparisonSession) async throws -> SyncOutcome {
    try await call { try await comparison.run(over: $0, pool: Self.pool) }
  }

  private func call<Value: Sendable>(_ client: (InProcessTransport) async throws -> Value) async throws
    -> Value
  {
    try await InProcessTransport.call { [self] transport in
      guard case .hello(let hello)? = try await transport.receive() else { return }
      try await serve(hello, over: transport)
    } _: { transport in
      try await client(transport)
    }
  }

  func serve(_ hello: Hello, over transport: some SyncTransport) async throws {
    state.withLock { state in
      state.sessions.append(hello.keyspace)
      onEvent(.session(hello.keyspace), &state)
    }
    var options = ReceiverOptions(keyspace: hello.keyspace, kind: .plain)
    options.carriesDeadlines = agrees && hello.carriesDeadlines
    options.expiresKeys = expiresKeys
    let isFirstReading = Mutex(true)
    options.clock = { [self] in
      state.withLock { state in
        defer { if isFirstReading.withLock({ exchange(&$0, with: false) }) { onEvent(.helloSent, &state) } }
        return KeyDeadline(clamping: state.now)
      }
    }
    _ = try await SyncSession.runReceiver(
      sink: Sink(keyspace: self, isIndex: hello.keyspace.isHidden), over: transport, options: options,
      pool: Self.pool, opening: .hello(hello))
  }

  private struct Sink: SyncSink {
    let keyspace: ExpiringKeyspace
    let isIndex: Bool

    func content() -> any SyncContent {
      let content = ExpiringContent(keyspace.entries)
      return isIndex ? content.deadlines ?? DeadlineTable() : content
    }

    func seal() -> any SyncContent {
      keyspace.state.withLock { keyspace.onEvent(.seal, &$0) }
      return content()
    }

    func apply(_ run: OperationRun, done: @escaping @Sendable (Result<AppliedRun, any Error>) -> Void) {
      let conflicts = keyspace.state.withLock { state in
        run.operations.operations.count { !apply($0, to: &state) }
      }
      done(.success(AppliedRun(conflicts: conflicts)))
    }

    /// - Returns: false for a conflict.
    private func apply(_ operation: Operation, to state: inout State) -> Bool {
      let key = String(decoding: operation.key, as: UTF8.self)
      let entry = state.entries[key]
      let old =
        isIndex ? entry?.deadline.map { KeyDeadline(clamping: $0).bytes } : entry.map { Array($0.value.utf8) }
      var hasher = SHA256()
      let found = old.map {
        Expectation.digest(EntryDigest.of(key: operation.key, value: $0, using: &hasher))
      }
      guard [.any, found ?? .absent].contains(operation.expectation), !isIndex || entry != nil else {
        return false
      }
      switch operation.change {
      case .put(let value) where isIndex:
        state.entries[key]?.deadline = KeyDeadline(bytes: value)?.unixMilliseconds
      case .delete where isIndex: state.entries[key]?.deadline = nil
      case .put(let value):
        state.entries[key] = .init(
          String(decoding: value, as: UTF8.self), until: operation.deadline?.unixMilliseconds)
        state.written.append(key)
      case .delete: state.entries[key] = nil
      }
      return true
    }
  }
}
