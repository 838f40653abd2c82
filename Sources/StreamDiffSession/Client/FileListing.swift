import NIOCore
package import StreamDiffCore
import StreamDiffTransport
import StreamDiffWire

extension StreamDiffClient {
  /// The keyspaces that the caller may read, without roots. Unless this client reads locally, the list is up to date.
  package func keyspaces() async throws(ClientFailure) -> [ServerStatus.Keyspace] {
    var request = StatusRequest(skipRoots: true, fromLeader: !readsLocally)
    request.isForReader = true
    let response: StatusResponse = try await call("Group/Status", request, over: reads.connection)
    return ServerStatus(response).keyspaces
  }

  /// Lists a directory of a directory keyspace, or any other single entry, and hands it to `visit` page by page.
  ///
  /// All pages show one view, and there is at least one. Another member can take over only before the first.
  package nonisolated(nonsending) func list(
    _ path: [UInt8], isRecursive: Bool = false, in keyspace: KeyspaceName,
    _ visit: ([FileInfo], FileView) throws -> Void
  ) async throws(ClientFailure) {
    do { _ = try FileInfo.path(requested: path) } catch {
      throw ClientFailure(.refused, "path \(printable(path.prefix(200))): \(error.detail)")
    }
    var request = ListRequest(keyspace: keyspace.description, path: path)
    request.isRecursive = isRecursive
    request.isLocal = readsLocally
    let message = request.encode()
    var hasBegun = false
    do {
      let (stream, first) = try await reads.routed().run { rpc -> (ClientStream, ByteBuffer?) in
        let stream = try await rpc.open(Self.path("Files/List"))
        // If the call has already ended, `next` throws the reason.
        try? await stream.sendLast(message)
        let first = try await IdleTimeout.run(on: stream) { try await stream.next() }
        return (stream, first)
      }
      guard first != nil else { throw ClientFailure(.failed, "the server ended the call without a result") }
      var next = first
      while let bytes = next {
        let page = try ListResponse(decoding: bytes)
        try checkSnapshot(of: page.view.index)
        try await connection.checkVersion(page.view.version)
        hasBegun = true
        try visit(page.files, page.view)
        next = try await IdleTimeout.run(on: stream) { try await stream.next() }
      }
    } catch {
      let failure = ClientFailure(error)
      guard hasBegun, error is RPCError else { throw failure }
      throw ClientFailure(
        failure.kind, "the listing is incomplete: \(failure.detail)", isTransient: failure.isTransient)
    }
  }
}
