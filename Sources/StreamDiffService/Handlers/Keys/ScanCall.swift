import NIOCore
import StreamDiffCore
import StreamDiffReplica
import StreamDiffStorage
import StreamDiffStores
import StreamDiffTransport
import StreamDiffWire

/// One call of `KeyValue/Scan`. All its pages come from one view, or from one revision of a migration's store.
///
/// Each page is read by itself, on a thread that may block, and only when the connection has space for it. While a slow
/// client reads, the call holds nothing but the view.
struct ScanCall: Sendable {
  /// Entries of one page: small ones cost more than their bytes.
  private static let pageEntries = 8192

  /// An encoded page, and the key after which the next one begins.
  private struct Page: Sendable {
    var message: ByteBuffer
    var entries: Int
    var last: [UInt8]
    var isLast: Bool
  }

  private let service: KeyValueService
  private let stream: ServerStream
  private let encodedRequest: ByteBuffer
  private let request: ScanRequest
  private let keyspace: KeyspaceName
  private let read: ReadCall
  private let group: GroupID?
  private let timeout = IdleTimeout()

  private var replica: Replica { service.replica }
  private var limit: Int { request.limit == 0 ? .max : Int(clamping: request.limit) }
  /// A key before the prefix does not say where to continue.
  private var start: [UInt8]? {
    request.after.isEmpty || request.after.lexicographicallyPrecedes(request.prefix) ? nil : request.after
  }

  init(_ stream: ServerStream, of service: KeyValueService) async throws {
    guard let bytes = try await stream.next() else {
      throw GRPCStatus(.invalidArgument, "a scan takes one request; there was none")
    }
    let request = try ScanRequest(decoding: bytes)
    let keyspace = try KeyValueService.keyspace(request.keyspace)
    guard request.prefix.count <= Limits.keyBytes, request.after.count <= Limits.keyBytes else {
      throw GRPCStatus(.invalidArgument, "prefix and after are keys of at most \(Limits.keyBytes) bytes")
    }
    group = await service.replica.groupID(pool: service.pool)
    self.service = service
    self.stream = stream
    self.request = request
    self.keyspace = keyspace
    encodedRequest = bytes
    read = ReadCall(.scan, of: keyspace, stream.metadata, isLocal: request.isLocal)
  }

  func run() async throws {
    let status = GRPCStatus(
      .deadlineExceeded, "no page could leave for \(SessionLimits.scanPage): scan again after the last key")
    do {
      try await timeout.run(limit: SessionLimits.scanPage, timeout: status, on: stream) {
        while try await !self.serve() {}
      }
    } catch {
      throw service.reads.failure(error, of: read)
    }
  }

  /// - Returns: `false` if the keyspace changed its owner before anything was sent.
  private func serve() async throws -> Bool {
    let source: ReadPolicy.Source
    do { source = try await service.reads.admit(read) } catch {
      guard let forwarding = service.forwarding,
        let target = LeaderForwarding.target(after: RPCError(mapping: error), stream.metadata)
      else { throw error }
      try await forwarding.forward(stream, request: encodedRequest, to: target) { timeout.touch() }
      return true
    }
    switch source {
    case .snapshot:
      try await service.snapshot(stream.metadata, by: stream.peer).run(progress: timeout) { view in
        try await self.sendPages(of: self.served(view), root: nil)
      }
      return true
    case .store, .caughtUpCopy:
      if read.version == nil, let migrations = service.migrations,
        let scan = try await migrations.beginScan(
          of: keyspace, prefix: request.prefix, after: request.after, deadline: stream.deadline)
      {
        try await sendPages(of: scan, migrations)
        return true
      }
    case .state: break
    }
    return try await sendState(admittedFrom: source)
  }

  // MARK: The group's state

  private func sendState(admittedFrom source: ReadPolicy.Source) async throws -> Bool {
    func isAdmitted(_ view: StateView) -> Bool {
      source != .state || read.route(on: .leader, read.migration(in: view.controls)) == .serve(.state)
    }
    let served = try await service.pool.run {
      try ServedView(self.replica.view(), of: self.keyspace, at: self.read.version)
    }
    let view = served.view
    if let refusal = replica.refusal(of: keyspace) { throw refusal }
    guard isAdmitted(view) else { return false }
    guard served.root == nil, try await needsRoot(view) else {
      try await sendPages(of: served, root: request.wantsRoot ? served.root : nil)
      return true
    }
    let refreshed = try await service.reads.refreshedView(for: read)
    guard isAdmitted(refreshed) else { return false }
    let current = try await self.served(refreshed)
    let root = try current.root ?? ReplicaContent(forRootIn: refreshed, keyspace: keyspace).tree.root
    try await sendPages(of: current, root: root)
    return true
  }

  private func served(_ view: StateView) async throws -> ServedView {
    try await service.pool.run { try ServedView(view, of: self.keyspace, at: self.read.version) }
  }

  /// A root can take much longer than a page, so an answer of one page has none unless it continues another.
  private func needsRoot(_ view: StateView) async throws -> Bool {
    guard request.wantsRoot, replica.hasOtherVoters else { return false }
    guard request.after.isEmpty else { return true }
    return try await service.pool.run { try !self.entries(of: view, after: nil, limit: self.limit).isLast }
  }

  private func sendPages(of served: ServedView, root: Digest?) async throws {
    var after = start
    var remaining = limit
    while true {
      let page = try await page(of: served, root: root, after: after, limit: remaining)
      try await stream.send(page.message)
      timeout.touch()
      if page.isLast { return }
      remaining -= page.entries
      after = page.last
    }
  }

  private func page(of served: ServedView, root: Digest?, after: [UInt8]?, limit: Int) async throws -> Page {
    let view = served.view
    try await stream.reserveSpace(for: KeyValueService.longestPage)
    return try await service.pool.run { () throws -> Page in
      let page = try self.entries(of: view, after: after, limit: limit)
      var entries = page.entries.map { self.entry($0.key, $0.value) }
      for (offset, deadline) in try view.deadlines(of: page, in: self.keyspace) {
        entries[offset].deadline = deadline
      }
      let kind = view.keyspace(named: self.keyspace)?.kind
      return Page(
        message: self.encode(entries, index: view.index, kind: kind, root: root, version: served.version),
        entries: entries.count,
        last: entries.last?.key ?? [], isLast: page.isLast)
    }
  }

  /// Reads one page. Blocks.
  private func entries(of view: StateView, after: [UInt8]?, limit: Int) throws -> ScanPage {
    guard let record = view.keyspace(named: keyspace) else { return ScanPage(entries: [], isLast: true) }
    var page = try view.scan(
      in: record, prefix: request.prefix, after: after, maximumEntries: min(limit, Self.pageEntries),
      maximumBytes: KeyValueService.pageBytes)
    if page.entries.count == limit { page.isLast = true }
    return page
  }

  // MARK: A migration's store

  private func sendPages(of scan: StoreScan, _ migrations: MigrationRouter) async throws {
    var page = scan.firstPage
    var remaining = limit
    while true {
      let entries = page.records.compactMap { record in record.value.map { entry(record.key, $0) } }
        .prefix(remaining)
      try await send(entries, index: scan.index)
      remaining -= entries.count
      guard let cursor = page.next, remaining > 0 else { return }
      page = try await migrations.page(of: scan, from: cursor, deadline: stream.deadline)
    }
  }

  /// A store's page can be larger than a page of the answer.
  private func send(_ entries: ArraySlice<ScanResponse.Entry>, index: LogIndex) async throws {
    var rest = entries
    repeat {
      var bytes = 0
      let fitting = rest.prefix { entry in
        bytes += entry.key.count + entry.value.count
        return bytes <= KeyValueService.pageBytes
      }
      let page = Array(rest.prefix(max(1, fitting.count)))
      rest = rest.dropFirst(page.count)
      try await stream.reserveSpace(for: KeyValueService.longestPage)
      try await stream.send(encode(page, index: index, kind: .plain, root: nil))
      timeout.touch()
    } while !rest.isEmpty
  }

  // MARK: Messages

  private func entry(_ key: [UInt8], _ value: [UInt8]) -> ScanResponse.Entry {
    ScanResponse.Entry(key: key, value: request.keysOnly ? [] : value)
  }

  private func encode(
    _ entries: [ScanResponse.Entry], index: LogIndex, kind: KeyspaceKind?, root: Digest?,
    version: UInt64? = nil
  )
    -> ByteBuffer
  {
    var response = ScanResponse(entries: entries, index: index, kind: kind)
    response.root = root
    response.version = version
    response.history = group.map { HistoryID(group: $0, epoch: replica.store.epoch(at: index)) }
    return response.encode()
  }
}
