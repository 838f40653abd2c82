import NIOCore
import StreamDiffCore
package import StreamDiffTransport
import StreamDiffWire
import Synchronization

/// The addresses that a client with a token has learned from its group. It tries them when those of the token fail.
package final class AddressBook: Sendable {
  private struct State {
    var list: AddressList?
    /// The connections to addresses outside the token, with the group that each has required.
    var connections: [(handle: RPCClient.Handle, group: GroupID)] = []
    /// The servers whose latest connection has sent a list of the client's group.
    var confirmed: Set<ServerAddress> = []
    /// The latest save, which waits for the one before it. Its result is whether any has failed.
    var saving: Task<Bool, Never>?
    var probing: Task<Void, any Error>?
  }

  private static let probeDelays: Backoff = Backoff(from: .seconds(2), to: .seconds(30))

  /// The token's addresses.
  private let servers: [ServerAddress]
  private let store: AddressStore
  private let warn: @Sendable (String) -> Void
  private let state: Mutex<State>

  /// Reads the saved list. Blocks.
  package init(for token: LoadedToken, warn: @escaping @Sendable (String) -> Void) {
    let store = AddressStore(for: token.value)
    servers = token.value.servers.compactMap { ServerAddress($0) }
    state = Mutex(State(list: store.load(warn: warn)))
    self.store = store
    self.warn = warn
  }

  deinit { state.withLock { $0.probing }?.cancel() }

  /// The group that the client has seen last.
  var group: GroupID? { state.withLock { $0.list?.group } }

  var fallbacks: [ServerAddress] {
    let addresses = state.withLock { $0.list?.addresses } ?? []
    return addresses.compactMap { ServerAddress($0) }.filter { !servers.contains($0) }
  }

  func isConfirmed(_ server: ServerAddress) -> Bool { state.withLock { $0.confirmed.contains(server) } }

  /// Learns from the responses on a new connection.
  /// - Parameter group: what its calls require; `nil` at an address of the token.
  func listen(to rpc: RPCClient, at server: ServerAddress, requiring group: GroupID?) {
    state.withLock { state in
      state.confirmed.remove(server)
      state.connections.removeAll { !$0.handle.isOpen }
      if let group { state.connections.append((rpc.handle, group)) }
    }
    rpc.onNewAddresses { [weak self] in self?.learn($0, from: server, requiring: group) }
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

  func waitUntilSaved() async { _ = await state.withLock { $0.saving }?.value }

  private func stopProbing() { state.withLock { $0.probing = nil } }

  /// - Returns: whether a server is ready at one of the token's addresses.
  private func probe(with dialer: Dialer) async -> Bool {
    for server in servers {
      guard let rpc = try? await dialer.connect(to: server), let answer = try? await rpc.askForAddresses()
      else { continue }
      if let list = answer.list { learn(list, from: server, requiring: nil) }
      if answer.isServing { return true }
    }
    return false
  }

  private func learn(_ text: String, from server: ServerAddress, requiring group: GroupID?) {
    guard let list = AddressList(text: text)?.filter({ Self.isUsable($0, namedBy: server) }) else { return }
    state.withLock { state in
      guard list.replaces(state.list, fromMemberOf: group) else { return }
      state.confirmed.insert(server)
      if group == nil, list.group != state.list?.group {
        for connection in state.connections where connection.group != list.group { connection.handle.abort() }
      }
      // The first save also adds the copies for a new token's addresses.
      guard list != state.list || state.saving == nil else { return }
      state.list = list
      state.saving = save(list, after: state.saving)
    }
  }

  private func save(_ list: AddressList, after previous: Task<Bool, Never>?) -> Task<Bool, Never> {
    Task { [store, warn] in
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
