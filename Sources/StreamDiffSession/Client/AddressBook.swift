import StreamDiffCore
package import StreamDiffTransport
import StreamDiffWire
import Synchronization

/// The addresses that a client with a token has learned from its group. It tries them when those of the token fail.
///
/// The token's addresses get a head start, and any group there that has the token's CA is accepted. A learned address
/// must also belong to the group that the client saw last, which the server checks before it runs a call. A copy of a
/// data directory has the id of its original, so it must not run at an announced address.
///
/// Where `--server`, its variable or a remote replaces the token's addresses, there are no fallbacks. Commands that
/// visit each given server, such as `compact`, use none either.
package final class AddressBook: Sendable {
  /// Whether the client would follow the group at the other end of a connection.
  package typealias Acceptance = @Sendable (RPCClient) async -> Bool

  private struct State {
    var list: AddressList?
    /// The latest list with addresses that another group's has replaced.
    var former: AddressList?
    var stay: Stay?
    /// The open connections. `group` is the one that a connection has required, or the successor that has answered.
    var connections: [(handle: RPCClient.Handle, server: ServerAddress, group: GroupID?)] = []
    /// The reason for which each fallback was last refused.
    var refusals: [ServerAddress: String] = [:]
    /// The servers whose latest connection has sent a list of the client's group.
    var confirmed: Set<ServerAddress> = []
    /// The latest save, which waits for the one before it. Its result is whether any has failed.
    var saving: Task<Bool, Never>?
    var probing: Task<Void, any Error>?
  }

  /// The client has returned to its group from another, which it now avoids.
  private struct Stay {
    let avoided: GroupID
    let acceptance: Acceptance
  }

  private struct Member {
    let rpc: RPCClient
    let group: GroupID
  }

  private static let probeDelays: Backoff = Backoff(from: .seconds(2), to: .seconds(30))

  /// The token's addresses.
  private let servers: [ServerAddress]
  private let store: AddressStore
  private let formerStore: AddressStore
  private let warn: @Sendable (String) -> Void
  private let state: Mutex<State>

  /// Reads the saved list. Blocks.
  package init(for token: LoadedToken, warn: @escaping @Sendable (String) -> Void) {
    let store = AddressStore(for: token.value, suffix: ".list")
    formerStore = AddressStore(for: token.value, suffix: ".former")
    servers = token.value.servers.compactMap { ServerAddress($0) }
    state = Mutex(State(list: store.load(warn: warn)))
    self.store = store
    self.warn = warn
  }

  deinit { state.withLock { $0.probing }?.cancel() }

  /// The group that the client has seen last.
  package var group: GroupID? { state.withLock { $0.list?.group } }

  /// The group from which the client has returned. While there is one, the token's addresses must belong to `group` too.
  package var avoidedGroup: GroupID? { state.withLock { $0.stay?.avoided } }

  /// The metadata that each call adds.
  var fields: [HeaderField] { Self.fields(avoiding: avoidedGroup) }

  package var fallbacks: [ServerAddress] {
    let addresses = state.withLock { $0.list?.addresses } ?? []
    return addresses.compactMap { ServerAddress($0) }.filter { !servers.contains($0) }
  }

  func isConfirmed(_ server: ServerAddress) -> Bool { state.withLock { $0.confirmed.contains(server) } }

  /// Warns once of each reason. Another server's answer or failure would otherwise hide it.
  func noteRefusal(at server: ServerAddress, _ reason: String) {
    let previous = state.withLock { $0.refusals.updateValue(reason, forKey: server) }
    if previous != reason { warn("cannot use the fallback address \(reason)") }
  }

  /// Learns from the responses on a new connection.
  /// - Parameter group: what its calls require; `nil` at an address of the token.
  func listen(to rpc: RPCClient, at server: ServerAddress, requiring group: GroupID?) {
    state.withLock { state in
      state.confirmed.remove(server)
      state.connections.removeAll { !$0.handle.isOpen }
      state.connections.append((rpc.handle, server, group))
      // The client has returned to its group while this connection was made.
      if group == nil, state.stay != nil { rpc.handle.abort() }
    }
    rpc.onNewAddresses { [weak self, handle = rpc.handle] list in
      guard let self else { return }
      learn(list, from: server, requiring: group)
      // The token may have only one address.
      if !fallbacks.isEmpty { handle.changeKeepalive(.ofClient(hasAlternative: true)) }
    }
  }

  /// Takes the list that a fenced member gives for its successor, unless the client knows that of a group which still serves.
  func learn(successor text: String, from server: ServerAddress, knowing known: GroupSuccession) {
    guard let list = AddressList(text: text)?.filter({ Self.isUsable($0, namedBy: server) }),
      known.successor(of: list.group) == nil
    else { return }
    state.withLock { state in
      if let own = state.list, !own.addresses.isEmpty, known.successor(of: own.group) == nil { return }
      // An announced address may lead to the successor too.
      let merged = list.adding(state.list?.addresses ?? [])
      state.list = merged
      state.saving = save(merged, in: store, after: state.saving)
    }
  }

  /// Asks the token's addresses until one serves again. Otherwise the rest of a group could keep a client from the server that has
  /// been restored in its place.
  func startProbing(with dialer: Dialer) {
    state.withLock { state in
      guard state.probing == nil else { return }
      state.probing = Task { [weak self] in
        var delays = Self.probeDelays
        repeat { try await delays.wait() } while await self?.probe(with: dialer) == false
        self?.stopProbing()
      }
    }
  }

  /// Returns to the group that the client knew before an address led it to another, if that group has a leader.
  /// - Parameters:
  ///   - isFollowed: confirms that the former group is the one that the client has followed.
  ///   - acceptance: ends the stay there, when it accepts the group at the token's addresses.
  /// - Returns: whether the client has returned.
  package func returnToFormerGroup(
    with dialer: Dialer, if isFollowed: Acceptance, until acceptance: @escaping Acceptance
  ) async -> Bool {
    guard let current = group, let former = await formerList(), former.group != current else { return false }
    // Asking a site that is frozen would take a timeout.
    guard dialer.memory?.known.successor(of: former.group)?.group != current else { return false }
    guard let member = await Self.memberWithLeader(of: former, avoiding: current, dialer) else {
      return false
    }
    // A forced survivor answers with its new id, and may have lost what the client has followed.
    if member.group == former.group, await !isFollowed(member.rpc) { return false }
    state.withLock { state in
      state.list = former
      state.stay = Stay(avoided: current, acceptance: acceptance)
      for connection in state.connections { connection.handle.abort() }
      state.saving = save(former, in: store, after: state.saving)
    }
    warn(
      "group \(current) has another history: staying with the group at "
        + "\(former.addresses.joined(separator: ", ")) while that has a leader")
    startProbing(with: dialer)
    return true
  }

  func waitUntilSaved() async { _ = await state.withLock { $0.saving }?.value }

  private func stopProbing() { state.withLock { $0.probing = nil } }

  private func formerList() async -> AddressList? {
    if let known = state.withLock({ $0.former }) { return known }
    return await FileThreads.run { [formerStore] in formerStore.load { _ in } }
  }

  private static func fields(avoiding group: GroupID?) -> [HeaderField] {
    guard let group else { return [AddressSource.request] }
    return [AddressSource.request, HeaderField(Redirect.avoidedGroupField, "\(group)")]
  }

  /// Asks all addresses of a list at once. A member sends its list only while it knows a leader.
  private static func memberWithLeader(of list: AddressList, avoiding avoided: GroupID, _ dialer: Dialer)
    async -> Member?
  {
    let required = HeaderField(Redirect.groupField, "\(list.group)")
    let metadata = Metadata(fields: [required] + fields(avoiding: avoided))
    return await withTaskGroup(of: Member?.self) { tasks in
      defer { tasks.cancelAll() }
      for server in list.addresses.compactMap({ ServerAddress($0) }) {
        tasks.addTask {
          guard let rpc = try? await dialer.connect(to: server, redials: true) else { return nil }
          rpc.attach(metadata)
          guard let text = try? await rpc.askForAddresses().list, let own = AddressList(text: text) else {
            return nil
          }
          return Member(rpc: rpc, group: own.group)
        }
      }
      for await case let member? in tasks where member.group != avoided { return member }
      return nil
    }
  }

  /// - Returns: whether a server is ready at one of the token's addresses.
  private func probe(with dialer: Dialer) async -> Bool {
    await endStayWithoutLeader(dialer)
    for server in servers {
      guard let rpc = try? await dialer.connect(to: server), let answer = try? await rpc.askForAddresses()
      else { continue }
      if let stay = state.withLock({ $0.stay }) {
        guard let offered = answer.list.flatMap({ AddressList(text: $0) }) else { continue }
        if offered.group != group, await !stay.acceptance(rpc) { return false }
        state.withLock { $0.stay = nil }
      }
      if let list = answer.list { learn(list, from: server, requiring: nil) }
      if answer.isServing { return true }
    }
    return false
  }

  private func endStayWithoutLeader(_ dialer: Dialer) async {
    guard let avoided = avoidedGroup, let list = state.withLock({ $0.list }) else { return }
    guard await Self.memberWithLeader(of: list, avoiding: avoided, dialer) == nil else { return }
    state.withLock { $0.stay = nil }
  }

  private func learn(_ text: String, from server: ServerAddress, requiring group: GroupID?) {
    guard let list = AddressList(text: text)?.filter({ Self.isUsable($0, namedBy: server) }) else { return }
    state.withLock { state in
      for (index, connection) in state.connections.enumerated() where connection.server == server {
        if connection.group != nil, group != nil { state.connections[index].group = list.group }
      }
      guard list.replaces(state.list, fromMemberOf: group) else { return }
      // This may be a late response on a connection that the return has closed.
      if let stay = state.stay, group == nil || list.group == stay.avoided { return }
      state.confirmed.insert(server)
      state.refusals[server] = nil
      if group == nil, list.group != state.list?.group {
        for connection in state.connections where connection.group != nil && connection.group != list.group {
          connection.handle.abort()
        }
      }
      if let known = state.list, known.group != list.group, !known.addresses.isEmpty {
        state.former = known
        state.saving = save(known, in: formerStore, after: state.saving)
      }
      // The first save also adds the copies for a new token's addresses.
      guard list != state.list || state.saving == nil else { return }
      state.list = list
      state.saving = save(list, in: store, after: state.saving)
    }
  }

  private func save(_ list: AddressList, in store: AddressStore, after previous: Task<Bool, Never>?) -> Task<
    Bool, Never
  > {
    Task { [warn] in
      let hasFailed = await previous?.value ?? false
      do {
        try await FileThreads.run { try store.save(list) }
        return hasFailed
      } catch {
        if !hasFailed {
          warn("cannot save the fallback addresses: \(error); set XDG_STATE_HOME to a writable directory")
        }
        return true
      }
    }
  }

  /// On another machine, a member's loopback address would lead to the client itself.
  private static func isUsable(_ text: String, namedBy server: ServerAddress) -> Bool {
    guard let address = ServerAddress(text), address.port > 0, !address.isWildcard else { return false }
    return server.isLoopback || !address.isLoopback
  }
}
