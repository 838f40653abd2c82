import NIOCore
public import StreamDiffCore
import StreamDiffTransport
package import StreamDiffWire

/// The history of a keyspace that atomic pushes write. A version is named by `v12`, a tag or `@newest`.
///
/// Methods throw `.failed` for a missing keyspace, version or tag, and `.refused` for a keyspace that is not versioned.
public struct KeyspaceVersions: Sendable {
  /// How long a revert or a discard waits for another writer. It covers `WriterSweep.grace`, after which the leader
  /// releases the keyspace of a killed push.
  private static let writerWait = Duration.seconds(5)
  private static let writerPollInterval = Duration.milliseconds(250)
  /// Each repetition follows a move by another client.
  private static let moveAttempts: Int = 64

  package let client: StreamDiffClient
  public let keyspace: KeyspaceName

  /// The retained versions, and any draft or running job.
  public func log() async throws(ClientFailure) -> VersionLog { try await log(of: "") }

  /// As `log`, with the number of files in each version of a directory.
  package func countedLog() async throws(ClientFailure) -> VersionLog {
    try await log(of: "", countsFiles: true)
  }

  /// Lists the files or keys that differ, and hands them to `visit` page by page. There is at least one page.
  ///
  /// If the member fails meanwhile, another one sends the rest.
  /// - Parameter to: `nil` for the newest version.
  public nonisolated(nonsending) func diff(
    from: String, to: String? = nil, _ visit: (VersionDiff) throws -> Void
  ) async throws(ClientFailure) {
    var request = DiffRequest(keyspace: keyspace.description, from: try await serverName(of: from), to: "")
    if let to { request.to = try await serverName(of: to) }
    request.isLocal = client.readsLocally
    do {
      var (stream, next) = try await openDiff(request)
      let roots = [next?.from.root, next?.to.root]
      var resumedAfter = request.after
      while let page = next {
        guard roots == [page.from.root, page.to.root] else {
          throw ClientFailure(.failed, "\(keyspace) was dropped and created again during the diff")
        }
        try visit(page)
        request.from = page.from.name
        request.to = page.to.name
        request.after = page.changes.last?.key ?? request.after
        do { next = try await Self.nextPage(of: stream) } catch {
          guard ServerFailure(error) != nil, resumedAfter != request.after else { throw error }
          resumedAfter = request.after
          (stream, next) = try await openDiff(request)
        }
      }
    } catch {
      throw Self.failure(error)
    }
  }

  /// Publishes the content of an earlier version as a new one, and returns when readers see it. The content stays on the
  /// servers. The revert is applied once, however often the connection breaks.
  /// - Parameter ifRoot: the root that the newest version must have; otherwise the revert throws `.refused`.
  /// - Returns: the new version, or the newest one if it has that content already.
  @discardableResult
  public func revert(to version: String, ifRoot: Digest? = nil, message: String = "")
    async throws(ClientFailure) -> VersionLog.Version
  {
    try await publish(version, ifRoot: ifRoot, message: message).version
  }

  /// Reverts, and also tells whether that added a version.
  package func publish(_ version: String, ifRoot: Digest?, message: String) async throws(ClientFailure)
    -> (version: VersionLog.Version, isNew: Bool)
  {
    var request = VersionRequest(keyspace: keyspace.description)
    request.version = try await serverName(of: version)
    request.ifRoot = ifRoot
    request.message = message
    request.writer = WriterName.current
    let response = try await changeWhenFree("Revert", request)
    return (try response.subject(), response.hasChanged)
  }

  /// Names a version, which then stays until the tag is removed.
  /// - Parameter allowed: without `.withdrawn`, content that was rolled back from an earlier tag of this name throws `.refused`.
  /// - Returns: the tagged version.
  @discardableResult
  public func tag(_ version: String, as name: String, allowing allowed: Set<Danger> = [])
    async throws(ClientFailure) -> VersionLog.Version
  {
    var request = VersionRequest(keyspace: keyspace.description)
    if let tag = VersionTag(name), !allowed.contains(.withdrawn) {
      request.version = try await admit(version, to: position(of: tag)).name
    } else {
      request.version = try await serverName(of: version)
    }
    request.tag = name
    return try await change("Tag", request).subject()
  }

  /// Points a tag at a version in one step, and creates it if necessary. The move is applied once, however often the
  /// connection breaks.
  /// - Parameters:
  ///   - ifVersion: what the tag must name, such as `v11`, or `none`; otherwise the move throws `.refused`.
  ///   - allowed: without `.withdrawn`, content that was rolled back from the tag throws `.refused`.
  /// - Returns: the number of the version.
  @discardableResult
  public func move(
    _ tag: String, to version: String, ifVersion: String? = nil, message: String = "",
    allowing allowed: Set<Danger> = []
  ) async throws(ClientFailure) -> UInt64 {
    try await move(tag, to: version, if: Self.condition(ifVersion), message: message, allowing: allowed)
      .number
  }

  /// Moves a tag back to the version that it named before its last move. A second rollback in a row throws `.refused`.
  /// - Returns: the number of that version.
  @discardableResult
  public func rollback(_ tag: String, ifVersion: String? = nil, message: String = "")
    async throws(ClientFailure) -> UInt64
  {
    try await move(makeRequest(toMove: tag, if: Self.condition(ifVersion), message: message)).number
  }

  private static func condition(_ text: String?) throws(ClientFailure) -> TagChange.Condition {
    guard let text else { return .any }
    if let condition = TagChange.Condition(text) { return condition }
    throw ClientFailure(.refused, "ifVersion is a version such as v11, or none")
  }

  /// The move applies only to the position that was checked, so that it cannot undo a rollback that arrives meanwhile.
  package func move(
    _ tag: String, to version: String, if condition: TagChange.Condition, message: String,
    allowing allowed: Set<Danger>
  ) async throws(ClientFailure) -> MovedTag {
    var request: VersionRequest = makeRequest(toMove: tag, if: condition, message: message)
    guard let channel = VersionTag(tag), !allowed.contains(.withdrawn) else {
      request.version = try await serverName(of: version)
      return try await move(request)
    }
    var checked: ChannelPosition = try await position(of: channel)
    for _ in 0..<Self.moveAttempts {
      request.version = try await admit(version, to: checked).name
      request.readIndex = checked.index
      if condition == .any { request.ifVersion = checked.condition.text }
      do { return try await move(request) } catch {
        guard error.kind == .refused, let latest = try? await position(of: channel),
          latest.hasMoved(since: checked)
        else { throw error }
        checked = latest
      }
    }
    throw ClientFailure(.failed, "\(tag) has not moved, because other clients keep moving it: try again")
  }

  /// Finds a version for a channel.
  /// - Throws: `.refused` if its content was withdrawn from that channel.
  private func admit(_ name: String, to position: ChannelPosition) async throws(ClientFailure)
    -> VersionLog.Version
  {
    let version: VersionLog.Version
    if let selector = VersionSelector(name), let found = position.find(selector) {
      version = found
    } else {
      version = try await resolve(name)
    }
    guard let withdrawal = position.obstacle(to: version.root) else { return version }
    throw ClientFailure(.refused, withdrawal.refusal(ofMoveTo: version.number))
  }

  private func makeRequest(toMove tag: String, if condition: TagChange.Condition, message: String)
    -> VersionRequest
  {
    var request = VersionRequest(keyspace: keyspace.description)
    request.tag = tag
    request.ifVersion = condition.text
    request.message = message
    return request
  }

  /// A request without a version is a rollback.
  package func move(_ request: VersionRequest) async throws(ClientFailure) -> MovedTag {
    var request = request
    request.writer = WriterName.current
    let method = request.version.isEmpty ? "Rollback" : "Move"
    let response: VersionChangeResponse = try await change(
      request.batches == nil ? method : "MoveInBatches", request)
    return MovedTag(
      log: response.log,
      number: response.version, version: response.log.versions.first { $0.number == response.version },
      move: response.hasChanged
        ? response.log.moves.first { $0.to == response.version }
          ?? VersionLog.Move(from: nil, to: response.version) : nil,
      damage: response.damage.isEmpty ? nil : printable(response.damage.utf8))
  }

  /// The version that a tag names, and the tag's latest moves.
  package func log(ofTag tag: String) async throws(ClientFailure) -> VersionLog {
    try await log(of: tag, movesOf: tag)
  }

  /// Where a channel stands now. Neither the channel nor the keyspace has to exist.
  package func position(of channel: VersionTag, findsDeployFiles: Bool = false) async throws(ClientFailure)
    -> ChannelPosition
  {
    try await positions(of: channel, and: [], findsDeployFiles: findsDeployFiles)[0]
  }

  /// The position of a channel, and then those of as many others as one answer has.
  private func positions(of channel: VersionTag, and others: ArraySlice<VersionTag>, findsDeployFiles: Bool)
    async throws(ClientFailure) -> [ChannelPosition]
  {
    do {
      let names: [String] = others.prefix(VersionLog.TagHistory.maximumCount).map(\.description)
      let answer: VersionLog = try await log(
        of: "", findsDeployFiles: findsDeployFiles, movesOf: channel.description, and: names)
      let first: ChannelPosition = ChannelPosition(of: channel, in: answer)
      return [first] + zip(others, answer.otherTags).map(first.sibling)
    } catch {
      guard error.missingKeyspace != nil || error.statusReason == .notVersioned else { throw error }
      return ([channel] + others).map { ChannelPosition(of: $0, in: nil) }
    }
  }

  /// The positions of many channels, by name. A server of 0.10.0 needs a call for each, of which 16 run at a time.
  package func positions(of channels: [VersionTag], findsDeployFiles: Bool = false) async throws
    -> [ChannelPosition]
  {
    try await withThrowingTaskGroup(of: ChannelPosition.self) { group in
      var positions: [ChannelPosition] = []
      while let next = channels.dropFirst(positions.count).first {
        let read: [ChannelPosition] = try await self.positions(
          of: next, and: channels.dropFirst(positions.count + 1), findsDeployFiles: findsDeployFiles)
        positions += read
        if read.count == 1 { break }
      }
      for (count, channel) in channels.dropFirst(positions.count).enumerated() {
        if count >= 16, let position = try await group.next() { positions.append(position) }
        group.addTask { try await position(of: channel, findsDeployFiles: findsDeployFiles) }
      }
      for try await position in group { positions.append(position) }
      return positions.sorted { $0.channel < $1.channel }
    }
  }

  /// Removes a tag. Its version is forgotten unless `keep` or another tag retains it.
  /// - Returns: the remaining history.
  @discardableResult
  public func untag(_ name: String) async throws(ClientFailure) -> VersionLog {
    var request = VersionRequest(keyspace: keyspace.description)
    request.tag = name
    return try await change("Untag", request).log
  }

  /// Removes the changes of a failed push.
  /// - Returns: whether there were any.
  @discardableResult
  public func discard() async throws(ClientFailure) -> Bool {
    try await changeWhenFree("Discard", VersionRequest(keyspace: keyspace.description)).hasChanged
  }

  /// Retains the newest `count` versions and the tagged ones from now on, and returns when the others are forgotten.
  /// - Returns: the remaining history.
  @discardableResult
  public func keep(_ count: Int) async throws(ClientFailure) -> VersionLog {
    var request = VersionRequest(keyspace: keyspace.description)
    request.keep = UInt32(clamping: count)
    return try await change("Keep", request).log
  }

  /// The version that a request for one version has found.
  package func subject(of log: VersionLog) throws(ClientFailure) -> VersionLog.Version {
    guard let version = log.head else {
      throw ClientFailure(.failed, "\(keyspace) has no version yet: its first push has not finished")
    }
    return version
  }

  package func log(
    of version: String, countsFiles: Bool = false, findsDeployFiles: Bool = false, movesOf tag: String = "",
    and otherTags: [String] = [], withLineage: Bool = false
  )
    async throws(ClientFailure) -> VersionLog
  {
    var request = VersionRequest(keyspace: keyspace.description)
    request.version = version
    request.countsFiles = countsFiles
    request.findsDeployFiles = findsDeployFiles
    request.wantsLineage = withLineage
    request.otherTags = otherTags
    request.tag = tag
    request.isLocal = client.readsLocally
    do {
      let bytes = try await client.reads.routed().run { rpc in
        try await rpc.unary(
          StreamDiffClient.path("Versions/Log"), request.encode(), timeout: StreamDiffClient.readTimeout)
      }
      return try VersionLogResponse(decoding: bytes).log
    } catch {
      throw Self.failure(error)
    }
  }

  private func openDiff(_ request: DiffRequest) async throws -> (ClientStream, first: VersionDiff?) {
    try await client.reads.routed().run { rpc in
      let stream = try await rpc.open(StreamDiffClient.path("Versions/Diff"))
      // If the call has already ended, `next` throws the reason.
      try? await stream.sendLast(request.encode())
      let first = try await Self.nextPage(of: stream)
      return (stream, first)
    }
  }

  private static func nextPage(of stream: ClientStream) async throws -> VersionDiff? {
    try await IdleTimeout.run(on: stream) { try await stream.next() }.map {
      try DiffResponse(decoding: $0).page
    }
  }

  private func changeWhenFree(_ method: String, _ request: VersionRequest) async throws(ClientFailure)
    -> VersionChangeResponse
  {
    let end = ContinuousClock.now + Self.writerWait
    while true {
      do { return try await change(method, request) } catch {
        guard error.reason == .busy else { throw error }
        guard .now < end else {
          throw ClientFailure(
            .failed, "\(error.detail): wait for that writer to finish, or stop it, and try again",
            reason: .busy)
        }
      }
      do { try await Task.sleep(for: Self.writerPollInterval) } catch { throw ClientFailure(error) }
    }
  }

  private func change(_ method: String, _ request: VersionRequest) async throws(ClientFailure)
    -> VersionChangeResponse
  {
    var request = request
    request.session = .random()
    let reports = Count()
    var mayHaveApplied = false
    do {
      return try await client.connection.run(progress: { reports.value }) { rpc in
        do { return try await Self.attempt(method, request, on: rpc, reports) } catch let error as RPCError {
          mayHaveApplied = mayHaveApplied || error.mayHaveApplied
          throw error
        }
      }
    } catch let error as RPCError where mayHaveApplied {
      if error.status.code == .notFound, !error.isNotApplied {
        // The earlier attempt may have removed the tag just now. A discard removes a keyspace that has no version yet.
        if method == "Untag" { return VersionChangeResponse(try await log()) }
        if method == "Discard" { return VersionChangeResponse(VersionLog(), hasChanged: true) }
      }
      guard ServerFailure(error) != nil else { throw Self.failure(error) }
      let problem = "the outcome of the \(request.batches == nil ? method.lowercased() : "move") is unknown"
      let cause = ClientFailure(error).detail
      throw ClientFailure(.unknown, "\(problem); `streamdiff version log` shows it: \(cause)")
        .with(.listVersions, after: "\(problem): \(cause)")
    } catch {
      throw Self.failure(error)
    }
  }

  private static func attempt(
    _ method: String, _ request: VersionRequest, on rpc: RPCClient, _ reports: Count
  ) async throws -> VersionChangeResponse {
    let stream = try await rpc.open(StreamDiffClient.path("Versions/\(method)"))
    return try await IdleTimeout.run(on: stream, progress: { reports.value }) {
      try? await stream.sendLast(request.encode())
      var last: ByteBuffer?
      while let bytes = try await stream.next() {
        reports.add(1)
        last = bytes
      }
      guard let last else { throw ClientFailure(.failed, "the server ended the call without a result") }
      return try VersionChangeResponse(decoding: last)
    }
  }

  /// An empty name, as from an unset shell variable, must not select the newest version.
  static func nonEmpty(_ name: String) throws(ClientFailure) -> String {
    guard name.isEmpty else { return name }
    throw ClientFailure(.refused, "the version's name is empty: give one such as v12, or a tag")
  }

  package static func failure(_ error: any Error) -> ClientFailure {
    guard let status = (error as? RPCError)?.status, status.code == .invalidArgument else {
      return ClientFailure(error)
    }
    return ClientFailure(.refused, printable(status.message.utf8))
  }
}

/// The result of a request to move a tag.
package struct MovedTag: Sendable {
  /// The history afterwards, with the tag's moves.
  package let log: VersionLog
  /// The version that the request has left the tag at.
  package let number: UInt64
  /// `nil` if later changes have forgotten it.
  package let version: VersionLog.Version?
  /// `nil` if the tag named that version already.
  package let move: VersionLog.Move?
  /// After a rollback, why the server cannot read all of that version.
  package let damage: String?
}

extension VersionChangeResponse {
  fileprivate func subject() throws(ClientFailure) -> VersionLog.Version {
    if let found = log.versions.first(where: { $0.number == version }) { return found }
    throw ClientFailure(.failed, "v\(version) was published, but newer versions have already replaced it")
  }
}

extension StreamDiffClient {
  /// The history of a keyspace that atomic pushes write.
  public func versions(of keyspace: KeyspaceName = .default) -> KeyspaceVersions {
    KeyspaceVersions(client: self, keyspace: keyspace)
  }
}
