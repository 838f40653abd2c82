import Glibc
public import StreamDiffCore
import StreamDiffTransport
import StreamDiffWire
import Synchronization

/// The content and size of an export file.
public struct ExportSummary: Sendable {
  /// After a restore, what the new directory holds.
  public package(set) var manifest: SnapshotManifest
  public let fileBytes: Int
  /// The history that `manifest.index` belongs to; `nil` if the file does not record it.
  public let history: HistoryID?
  /// For each keyspace that was versioned, its newest version.
  public let versions: [KeyspaceName: VersionNumber]
  /// The tagged versions of those keyspaces, if the file has them.
  package let histories: [KeyspaceName: TaggedHistory]
  package let gaps: BackupGaps
  /// Where an export with gaps was written, if the file that it was given has content.
  package fileprivate(set) var divertedPath: String?
  /// After a restore with versions, those of each versioned keyspace.
  package var restoredVersions: [KeyspaceName: [VersionRecord]] = [:]
  /// The earlier file, if the export that replaced it has kept it under another name.
  public fileprivate(set) var kept: KeptExport?
  /// After a restore, the number of keys whose deadlines had passed. They expire as soon as the new group has a leader.
  public package(set) var dueKeys: Int?
  /// After a restore, one sentence for each thing that it was asked for and that the export lacks.
  public package(set) var omissions: [String] = []

  /// The number of keys that have a deadline.
  public var deadlines: Int { manifest.deadlineCount }

  package init(_ reader: ExportReader) {
    manifest = reader.manifest
    fileBytes = reader.fileBytes
    history = reader.content.history
    versions = reader.versions
    histories = reader.histories
    gaps = reader.gaps
  }

  /// Reads a whole export file, and checks its checksums and roots. It needs no server.
  /// - Throws: `.verification` if the file is damaged or truncated, or lacks data that its server could not read.
  public init(verifying path: String, meter: ScanMeter = ScanMeter()) async throws(ClientFailure) {
    try await self.init(meter: meter) { try ExportReader(path: path) }
    try requireComplete(at: path)
  }

  fileprivate func requireComplete(at path: String) throws(ClientFailure) {
    guard !gaps.isEmpty else { return }
    let lines = gaps.warnings(about: printable(path.utf8)) + [ClientFailure.incompleteBackup.detail]
    throw ClientFailure(.verification, lines.joined(separator: "; "))
  }

  /// - Parameter open: may block.
  package init(meter: ScanMeter, verifying open: @escaping @Sendable () throws -> ExportReader)
    async throws(ClientFailure)
  {
    do {
      self = try await FileThreads.run { () throws in
        let reader = try open()
        try reader.verify(meter: meter)
        return ExportSummary(reader)
      }
    } catch {
      throw ClientFailure(error)
    }
  }
}

extension ExportReader {
  /// Refuses the export of a server that has ignored the request for the tagged versions.
  fileprivate func requireHistories() throws(SyncProtocolError) {
    guard versions.keys.allSatisfy({ histories[$0] != nil }) else { throw SyncProtocolError.serverTooOld }
  }
}

extension ClientFailure {
  /// How a backup with `BackupGaps` ends.
  package static let incompleteBackup: ClientFailure = ClientFailure(
    .verification,
    "the backup is incomplete: list the damage with `streamdiff verify --deep`, and heal it with `streamdiff push --repair`"
  )

  /// How the check of such a backup ends.
  package static let verifiedIncomplete: ClientFailure = ClientFailure(
    .verification,
    "the backup is incomplete, but the rest can be restored: heal its server with `streamdiff push --repair`, and back up again"
  )
}

extension StreamDiffClient {
  /// Writes all keyspaces, as they are at one index, to a file on this machine. A failure leaves an existing file as it was.
  /// An earlier export that the new one does not supersede is kept under another name: see `ExportSummary.kept`.
  /// With local consistency, the export holds one member's state, and needs no quorum.
  /// - Throws: `.verification` if the server has damaged data. The rest is saved then, and the error names that file.
  @discardableResult
  public func export(to path: String) async throws(ClientFailure) -> ExportSummary {
    let summary = try await export(to: path, observer: WarningObserver { _ in })
    try summary.requireComplete(at: summary.divertedPath ?? path)
    return summary
  }

  package func export(to path: String, observer: any TransferObserver) async throws(ClientFailure)
    -> ExportSummary
  {
    do {
      let pending = try await FileThreads.run { () throws in
        try ExportReader.checkReplaceable(path)
        return try PendingFile(replacing: path)
      }
      defer { pending.abandon() }
      return try await observer.guarding {
        pending.abandon()
      } during: {
        let reader = try await downloadReadable(into: pending.file, path, observer)
        let summary = try await FileThreads.run { () throws in
          try reader.verifyChecksums()
          try reader.requireHistories()
          var summary = ExportSummary(reader)
          let lost = try pending.inheritPermissions()
          if !lost.isEmpty {
            observer.warn(
              "\(printable(path.utf8)) now has mode 0600, because it cannot keep its \(lost.joined(separator: ", "))"
            )
          }
          let isDiverted = !reader.gaps.isEmpty && pending.wouldReplace
          let suffix = isDiverted ? ".incomplete-\(reader.manifest.index.rawValue)" : ""
          if isDiverted { summary.divertedPath = pending.path + suffix }
          try pending.publish(suffix: suffix) { () throws(FileError) in
            summary.kept = try KeptExport.keep(pending.path + suffix, unlessSupersededBy: reader.content)
          }
          return summary
        }
        if let kept = summary.kept {
          observer.warn("kept the earlier export as \(printable(kept.path.utf8)), because \(kept.reason)")
        }
        return summary
      }
    } catch {
      throw ClientFailure(error)
    }
  }

  /// Passes an export to `observer.output` as it arrives. After the first byte, a broken call cannot start again.
  package func export(toOutputOf observer: any TransferObserver) async throws(ClientFailure) -> ExportSummary
  {
    let export = Mutex(ExportStream(path: "the server's answer"))
    var hasBegun: Bool { export.withLock { $0.released > 0 } }
    do {
      try await connection.run(classify: { hasBegun ? nil : ServerFailure($0) }) { rpc in
        export.withLock { $0 = ExportStream(path: "the server's answer") }
        let request = ExportRequest(isLocal: readsLocally, skipsDamaged: true)
        try await Self.receive(request, from: rpc, observer) { response, _ in
          let offset = Int(clamping: response.versionsOffset)
          observer.output(try export.withLock { try $0.receive(response.data, versionsOffset: offset) })
        }
      }
      return try await FileThreads.run { () throws in
        let (rest, reader) = try export.withLock { $0 }.finish()
        try reader.requireHistories()
        observer.output(rest)
        return ExportSummary(reader)
      }
    } catch {
      let failure = ClientFailure(error)
      guard hasBegun else { throw failure }
      throw ClientFailure(failure.kind, "\(failure.detail); the output is incomplete: export again")
    }
  }

  /// An export that meets damage starts again, and the server then leaves out what it cannot read.
  private func downloadReadable(into file: OpenFile, _ path: String, _ observer: any TransferObserver)
    async throws
    -> ExportReader
  {
    var request = ExportRequest(isLocal: readsLocally, skipsDamaged: true)
    do { return try await download(request, into: file, path, observer) } catch let error as RPCError
      where error.status.code == .dataLoss
    {
      request.checksFirst = true
      return try await download(request, into: file, path, observer)
    }
  }

  /// A broken call starts again with an empty file, so that a file never mixes two versions.
  private func download(
    _ request: ExportRequest, into file: OpenFile, _ path: String, _ observer: any TransferObserver
  ) async throws -> ExportReader {
    try await connection.run { rpc in
      try await FileThreads.run { () throws in
        guard ftruncate(file.descriptor, 0) == 0 else { throw FileError.system("truncate", path: path) }
      }
      try await Self.receive(request, from: rpc, observer) { response, offset in
        let bytes = response.data
        try file.write(bytes, at: UInt64(offset), path: path)
        // Starts the write-back, so that the final sync is short and does not stall other users of the disk.
        _ = posix_fadvise(file.descriptor, offset, bytes.count, POSIX_FADV_DONTNEED)
      }
    }
    return try await FileThreads.run { () throws in try ExportReader(MappedFile(file, path: path), path: path)
    }
  }

  /// Takes the next bytes of an export. It may block.
  private typealias ExportOutput = @Sendable (_ response: ExportResponse, _ offset: Int) throws -> Void

  private static func receive(
    _ request: ExportRequest, from rpc: RPCClient, _ observer: any TransferObserver,
    into write: @escaping ExportOutput
  ) async throws {
    let meter = ScanMeter()
    let stream = try await rpc.open(path("Snapshots/Export"))
    try await observer.show(.scan(meter)) { try await receive(request, from: stream, meter, into: write) }
  }

  private static func receive(
    _ request: ExportRequest, from stream: ClientStream, _ meter: ScanMeter,
    into write: @escaping ExportOutput
  ) async throws {
    let messages = Count()
    try await IdleTimeout.run(on: stream, progress: { messages.value }, isBusy: { FileThreads.isBusy }) {
      // If the call has already ended, `next` throws the reason.
      try? await stream.sendLast(request.encode())
      var offset = 0
      while let bytes = try await stream.next() {
        let response = try ExportResponse(decoding: bytes)
        messages.add(1)
        meter.expect(response.bytesTotal &- meter.bytes.total)
        meter.advance(response.bytesRead &- meter.bytes.done)
        try await FileThreads.run { [offset] () throws in try write(response, offset) }
        offset += response.data.count
      }
    }
  }
}
