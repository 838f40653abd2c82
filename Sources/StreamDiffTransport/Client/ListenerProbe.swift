import Glibc
package import NIOCore
import NIOPosix
package import StreamDiffCore

extension Reconnection {
  /// Opens a TCP connection and closes it without sending anything, to learn whether a process listens at an address.
  package static func probe(host: String, port: Int, timeout: Duration, on loop: any EventLoop) async
    -> Reconnection
  {
    do {
      let addresses = try await NameResolver.shared.addresses(of: host)
      let channel = try await ClientBootstrap(group: loop).resolver(
        ResolvedHost(addresses: addresses, loop: loop)
      )
      .connectTimeout(TimeAmount(timeout)).connect(host: host, port: port).get()
      channel.close(promise: nil)
      return .accepted
    } catch {
      let causes = (error as? NIOConnectionError)?.connectionErrors.map(\.error) ?? [error]
      let codes = causes.compactMap { ($0 as? IOError)?.errnoCode }
      if codes.contains(ECONNREFUSED) { return .refused }
      // The kernel resets the connections in the backlog of a listener that closes, so the next probe will tell.
      return codes.contains(ECONNRESET) ? .accepted : .unanswered
    }
  }
}
