package import StreamDiffCore
import StreamDiffWire

extension StreamDiffClient {
  /// Watches the chosen version of a keyspace: a channel, or the newest content.
  /// - Parameter warn: called once when the server is lost, and once when the watch continues.
  package nonisolated(nonsending) func watch(
    _ choice: VersionChoice, prefix: [UInt8], in keyspace: KeyspaceName, after index: LogIndex?,
    history: HistoryID?, keysOnly: Bool, warn: (String) -> Void,
    _ visit: nonisolated(nonsending) (WatchUpdate) async throws -> Void
  ) async throws(ClientFailure) {
    // Zero means "now" on the wire. The first entry of a log never changes a key.
    var request = WatchRequest(
      keyspace: keyspace.description, prefix: prefix, after: index.map { max($0, LogIndex(1)) } ?? .zero,
      keysOnly: keysOnly)
    if index != nil {
      request.group = history?.group
      request.epoch = history?.epoch
    }
    // Any member serves a watch, also without a leader.
    let versions = StreamDiffClient(.newest, of: self, readsLocally: true).versions(of: keyspace)
    switch choice {
    case .newest:
      try await watch(request, warn: warn, visit)
    case .named(.number(let number)):
      throw ClientFailure(
        .refused, "\(number) never changes: watch a channel, or \(VersionChoice.newestName)")
    case .named(.tag(let tag)):
      try await ChannelWatch(versions: versions, channel: tag, request: request).run(warn: warn, visit)
    case .unnamed:
      if try await versions.followsStable() {
        return try await ChannelWatch(versions: versions, channel: .stable, request: request).run(
          warn: warn, visit)
      }
      var isChecked = false
      try await watch(request, warn: warn) { update in
        // A version arrives as one collapsed update, which may take several messages.
        let needsCheck = update.isCollapsed && !update.events.isEmpty && !isChecked
        isChecked = update.hasMore && (isChecked || needsCheck)
        if needsCheck, try await outlastingOutages({ try await versions.followsStable() }) {
          let problem = "keyspace \(keyspace) has got the channel stable, which readers now follow"
          throw ClientFailure(.failed, "\(problem): scan it, and watch again", reason: .historyLost)
        }
        try await visit(update)
      }
    }
  }
}

/// A watch that has begun waits for its servers as long as it takes, and so must the calls that it makes.
private func outlastingOutages<Value: Sendable>(_ call: @Sendable () async throws -> Value) async throws
  -> Value
{
  var backoff = Backoff.resume
  while true {
    do { return try await call() } catch let failure as ClientFailure where failure.cause == .outage {
      try await backoff.wait()
    }
  }
}

extension KeyspaceVersions {
  fileprivate func followsStable() async throws(ClientFailure) -> Bool {
    let log: VersionLog
    do { log = try await self.log() } catch {
      guard error.missingKeyspace != nil || error.isNotVersioned else { throw error }
      return false
    }
    return try stable(in: log) != nil
  }
}

/// Reports each move of a channel as collapsed updates with the entries that differ. For a directory, those are the records.
///
/// To resume, it finds the earlier version by the indexes of the channel's recorded moves, so the watch of a tag that
/// has never moved cannot be resumed. Neither can one from before the oldest recorded move, or from a version that is
/// no longer retained.
private struct ChannelWatch: Sendable {
  /// The values that are fetched at once, and sent in one update.
  private static let window: Int = 16

  let versions: KeyspaceVersions
  let channel: VersionTag
  let request: WatchRequest

  private var keyspace: KeyspaceName { versions.keyspace }

  nonisolated(nonsending) func run(
    warn: (String) -> Void, _ visit: nonisolated(nonsending) (WatchUpdate) async throws -> Void
  ) async throws(ClientFailure) {
    var tagRequest = request
    tagRequest.tag = channel
    tagRequest.prefix = []
    var shown: UInt64?
    var shownIndex: LogIndex = request.after
    if request.after == .zero { _ = try await versions.resolve(channel.description) }
    try await versions.client.watch(tagRequest, warn: warn) { update in
      // After a reconnect, the member may be behind.
      guard update.index >= shownIndex else { return }
      var progress = WatchUpdate(index: update.index)
      progress.kind = update.kind
      progress.group = update.group
      progress.epoch = update.epoch
      if shown == nil, request.after != .zero {
        shown = try await outlastingOutages { try await version(at: request.after) }
        progress.index = shownIndex
        try await visit(progress)
      }
      // While the channel is removed, the watcher keeps its content.
      guard let named = update.tagged?.number else { return }
      if let former = shown, former != named {
        progress.index = shownIndex
        try await report(from: former, to: named, at: update.index, like: progress, visit)
        progress.isCollapsed = true
      }
      shown = named
      shownIndex = update.index
      progress.index = shownIndex
      try await visit(progress)
    }
  }

  /// The version that the channel has named at an earlier index.
  private func version(at index: LogIndex) async throws(ClientFailure) -> UInt64 {
    let log = try await versions.log(ofTag: channel.description)
    if log.index <= index { return try versions.subject(of: log).number }
    guard let latest = log.moves.first, latest.index != .zero else {
      throw ClientFailure(
        .refused,
        "the server does not record when \(channel) of \(keyspace) has moved, so a watch of it cannot resume: omit --after"
      )
    }
    guard let move = log.moves.first(where: { $0.index <= index }) else {
      throw lost("the version of \(channel) at index \(index.rawValue) is not known")
    }
    return move.to
  }

  private nonisolated(nonsending) func report(
    from: UInt64, to: UInt64, at index: LogIndex, like progress: WatchUpdate,
    _ visit: nonisolated(nonsending) (WatchUpdate) async throws -> Void
  ) async throws {
    for page in try await outlastingOutages({ try await difference(from: from, to: to) }) {
      let reader = versions.client.reader(of: page.to, in: keyspace)
      let changes = page.changes.map { change in
        VersionDiff.Change(
          key: page.kind == .directory ? DirectoryKey.record(change.key) : change.key, kind: change.kind)
      }
      var rest = changes.filter { $0.key.starts(with: request.prefix) }[...]
      while !rest.isEmpty {
        var update = progress
        let part = Array(rest.prefix(Self.window))
        update.events = try await outlastingOutages { try await events(of: part, at: index, from: reader) }
        update.isCollapsed = true
        update.hasMore = true
        try await visit(update)
        rest = rest.dropFirst(Self.window)
      }
    }
  }

  private func difference(from: UInt64, to: UInt64) async throws(ClientFailure) -> [VersionDiff] {
    var pages: [VersionDiff] = []
    do { try await versions.diff(from: "v\(from)", to: "v\(to)") { pages.append($0) } } catch {
      throw error.kind == .failed && error.cause != .outage ? lost(error.detail) : error
    }
    return pages
  }

  private func events(of changes: [VersionDiff.Change], at index: LogIndex, from reader: StreamDiffClient)
    async throws -> [WatchEvent]
  {
    var events = changes.map { WatchEvent(key: $0.key, value: $0.kind == .deleted ? nil : [], index: index) }
    guard !request.keysOnly else { return events }
    return try await withThrowingTaskGroup(of: (Int, [UInt8]?).self) { group in
      for (position, change) in changes.enumerated() where change.kind != .deleted {
        group.addTask { (position, try await reader.fetch(change.key, in: keyspace).value) }
      }
      for try await (position, value) in group { events[position].value = value }
      return events
    }
  }

  private func lost(_ reason: String) -> ClientFailure {
    ClientFailure(
      .failed, "the watch cannot continue, so scan \(keyspace) again: \(reason)", reason: .historyLost)
  }
}
