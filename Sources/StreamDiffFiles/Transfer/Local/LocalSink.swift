import StreamDiffCore

/// The destination of a pull: a directory, or a file of NDJSON.
enum LocalSink {
  case directory(DirectorySink)
  case entries(NDJSONSink)

  var spool: SpoolSpace {
    switch self {
    case .directory(let sink): sink.spool
    case .entries(let sink): sink.spool
    }
  }

  /// Reads the present content. Creates a missing directory, and changes nothing else.
  static func open(
    _ path: String, _ kind: KeyspaceKind, _ rules: PullRules, _ client: any PullClient,
    observer: any TransferObserver
  ) async throws -> LocalSink {
    let meter = ScanMeter()
    return try await observer.show(.scan(meter, as: .readingDestination)) {
      switch kind {
      case .plain:
        let sink = try await openLines(path, rules, meter, client, observer)
        if sink.isCut { observer.warn("the last line of \(path) is incomplete, and counts as missing") }
        if let count = sink.valuesGuard?.repeatedLines, count > 0 {
          observer.warn(
            "\(count) lines of \(path) have the key of a later line, and are dropped if the file changes")
        }
        return .entries(sink)
      case .directory:
        let sink = try await DirectorySink.open(path, rules: rules, meter: meter)
        for name in sink.skipped {
          observer.warn(
            "\(name) is not a file, directory or link: it stays unless the keyspace has an entry of that name"
          )
        }
        return .directory(sink)
      }
    }
  }

  /// Reads a file of NDJSON. If the keys of its lines depend on which key field is the real one, asks the keyspace for
  /// more evidence and reads the file again.
  private static func openLines(
    _ path: String, _ rules: PullRules, _ meter: ScanMeter, _ client: any PullClient,
    _ observer: any TransferObserver
  ) async throws -> NDJSONSink {
    var sink = try await NDJSONSink.open(path, rules: rules, meter: meter)
    if case .values(let format) = rules.lines, let lines = sink.valuesGuard,
      try await FileThreads.run({ () throws in try lines.hasAmbiguousLines() })
    {
      var rules = rules
      let narrowed = try await format.narrowed(client)
      if narrowed.keyFields.count > 1 {
        observer.warn(
          "several fields fit the keys, so a line in which they differ counts as deleted; --key names the field"
        )
      }
      rules.lines = .values(narrowed)
      sink = try await NDJSONSink.open(path, rules: rules, meter: meter)
    }
    if let lines = sink.valuesGuard { try await FileThreads.run { () throws in try lines.checkKeptLines() } }
    return sink
  }

  /// For a dry run: finds why `pull --values` would refuse, which may depend on the fetched values.
  /// - Parameter fetch: pulls into this sink, which only writes temporary files.
  func refusal(after fetch: () async throws -> Void) async throws -> ClientFailure? {
    guard case .entries(let sink) = self, sink.valuesGuard != nil else { return nil }
    try await fetch()
    do { try await sink.rehearse() } catch { return ClientFailure(error) }
    return nil
  }

  var kind: KeyspaceKind {
    switch self {
    case .directory: .directory
    case .entries: .plain
    }
  }

  /// The content when it was opened.
  var before: ComparedContent {
    switch self {
    case .directory(let sink): sink.before
    case .entries(let sink): sink.before
    }
  }

  /// `before`, with its values.
  var scanned: LayeredSource.Base {
    switch self {
    case .directory(let sink): sink.scannedBase
    case .entries(let sink): sink.scanned
    }
  }

  /// Whether an interrupted pull has left files that this one continues.
  var hasPartialFiles: Bool {
    switch self {
    case .directory(let sink): sink.hasInheritedPartialFiles
    case .entries(let sink): sink.continuesPull
    }
  }

  var directory: DirectorySink? { if case .directory(let sink) = self { sink } else { nil } }

  var target: any SyncSink {
    switch self {
    case .directory(let sink): sink
    case .entries(let sink): sink
    }
  }

  /// Makes the pulled content visible at its final paths, or prints it.
  func complete(_ location: TransferLocation, observer: any TransferObserver) async throws {
    switch self {
    case .directory(let sink):
      let strays = try await sink.orphanedPieces
      observer.warn(ofStrays: strays)
    case .entries(let sink) where location.isStream:
      try await sink.visitLines { observer.output($0) }
    case .entries(let sink): try await observer.show(.unmeasured(.writing)) { try await sink.publish() }
    }
  }

  /// The present mode of the destination of `--file`, which takes the keyspace's mode.
  func fileMode() async -> UInt16? {
    if case .directory(let sink) = self { await sink.fileMode() } else { nil }
  }

  var summary: PullSummary {
    get async throws {
      switch self {
      case .directory(let sink): try await sink.summary()
      case .entries(let sink): try await sink.summary()
      }
    }
  }

  /// - Parameter keepingPartialFiles: keeps partial files, which the next pull continues.
  func close(keepingPartialFiles: Bool = false) async {
    switch self {
    case .directory(let sink): await sink.close(keepingPartialFiles: keepingPartialFiles)
    case .entries(let sink):
      if !keepingPartialFiles { sink.abandon() }
      sink.closeJournal(isKept: keepingPartialFiles)
    }
  }
}
