import NIOCore
import StreamDiffCore
import StreamDiffReplica
import StreamDiffStorage
import StreamDiffFiles
import StreamDiffTransport
import StreamDiffWire

/// `streamdiff.v1.Files`: directory keyspaces as files, for clients that do not know their records.
///
/// A stream makes each message on a thread that may block, and only when the connection has space for it. While a slow
/// client reads, the call holds its view and the file's list of pieces, but no content.
///
/// A client should read all its open calls at once, because unread messages make further calls on the connection wait.
/// A call that cannot send for `SessionLimits.scanPage` ends with DEADLINE_EXCEEDED, unless it waits for
/// `server-rate-max`. A read costs its range, plus about 0.4 % of its offset for the list of pieces before it.
struct FileService: Sendable {
  private static let name = "streamdiff.v1.Files"
  private static let dataBytes = 256 << 10
  /// A page or `dataBytes`, and one more entry with the longest path, target and hard link.
  private static let longestMessage = dataBytes + (32 << 10)

  let keyValue: KeyValueService

  var router: RPCRouter {
    RPCRouter([
      "/\(Self.name)/Stat": .unary(stat), "/\(Self.name)/List": .stream(list),
      "/\(Self.name)/Read": .stream(read),
    ])
  }

  @Sendable private func stat(_ call: UnaryCall) {
    Task {
      do {
        let request = try FileCall(
          StatRequest(decoding: call.request), call.metadata, from: call.peer, keyValue)
        let response = try await request.run(from: request.admit(), progress: nil) { files in
          let entry = try await files.run { try $0.entry(at: request.path) }
          return StatResponse(view: files.view, file: try await files.describe([entry])[0])
        }
        call.respond(response.encode())
      } catch {
        keyValue.fail(call, path: "/\(Self.name)/Stat", error)
      }
    }
  }

  @Sendable private func list(_ stream: ServerStream) async throws {
    try await serve(stream, wantsRoot: { $0.wantsRoot }) { (request: ListRequest, path, files) in
      func send(_ entries: [FileTree.Entry]) async throws {
        try await stream.send(
          ListResponse(view: files.view, files: try await files.describe(entries)).encode())
      }
      guard request.after.count <= Limits.keyBytes, !request.after.contains(0) else {
        throw GRPCStatus(.invalidArgument, "after is not a path: send the path of the last entry received")
      }
      let top = try await files.run { try $0.entry(at: path) }
      guard top.info.kind == .directory else {
        try await stream.reserveSpace(for: Self.longestMessage)
        return try await send(KeyOrder.precedes(request.after, path) ? [top] : [])
      }
      var listing = FileTree.Listing(
        of: top.info.path, isRecursive: request.isRecursive, after: request.after,
        limit: request.limit == 0 ? .max : Int(clamping: request.limit))
      repeat {
        try await stream.reserveSpace(for: Self.longestMessage)
        try await send(files.advance(&listing) { try $0.page(of: &$1) })
      } while !listing.isFinished
    }
  }

  @Sendable private func read(_ stream: ServerStream) async throws {
    try await serve(stream) { (request: ReadRequest, path, files) in
      let entry = try await files.run { try $0.entry(at: path) }
      var walk = try Self.walk(of: entry, for: request)
      guard try await files.incomplete(among: [walk]).isEmpty else {
        throw FileTree.MissingContent(path: path)
      }
      var head: StatResponse? = StatResponse(view: files.view, file: entry.info)
      repeat {
        try await stream.reserveSpace(for: Self.longestMessage)
        var data: [UInt8] = []
        while data.isEmpty, !walk.isFinished {
          data = try await files.advance(&walk) { try $0.read(&$1, maximumBytes: Self.dataBytes) }
        }
        try await stream.send(ReadResponse(head: head.take(), data: data).encode())
      } while !walk.isFinished
    }
  }

  private static func walk(of entry: FileTree.Entry, for request: ReadRequest) throws(GRPCStatus) -> PieceWalk
  {
    let file = entry.info
    let name = file.path.isEmpty ? "/" : printable(file.path.prefix(1024))
    guard request.ifDigest == nil || request.ifDigest == file.digest else {
      throw GRPCStatus(.aborted, "\(name) has changed: its digest is not if_digest")
    }
    let start = min(request.offset, file.size)
    let length = min(request.length == 0 ? .max : request.length, file.size - start)
    guard file.kind == .regular, let walk = entry.walk(start..<start + length) else {
      let what =
        switch file.kind {
        case .directory: "a directory: list it instead"
        case .link: "a link to \(printable(file.target.prefix(1024))), and the server follows no links"
        default: "a pipe, a socket or a device, which has no content"
        }
      throw GRPCStatus(.failedPrecondition, "\(name) is \(what)")
    }
    guard request.offset <= file.size else {
      throw GRPCStatus(.outOfRange, "offset \(request.offset) is beyond the \(file.size) bytes of \(name)")
    }
    return walk
  }

  /// Reads a stream's request, and runs `body` with its path and its view, or forwards the call to the leader.
  private func serve<Request: FileRequest>(
    _ stream: ServerStream, wantsRoot: @escaping @Sendable (Request) -> Bool = { _ in false },
    _ body: @escaping @Sendable (Request, _ path: [UInt8], ServedFiles) async throws -> Void
  ) async throws {
    let timeout = IdleTimeout()
    let status = GRPCStatus(
      .deadlineExceeded, "no message could leave for \(SessionLimits.scanPage): continue with another call")
    do {
      try await timeout.run(limit: SessionLimits.scanPage, timeout: status, on: stream) {
        let bytes = try await stream.request()
        let request = try Request(decoding: bytes)
        let call = try FileCall(request, stream.metadata, from: stream.peer, keyValue)
        let source: ReadPolicy.Source
        do { source = try await call.admit() } catch {
          guard let forwarding = keyValue.forwarding,
            let target = LeaderForwarding.target(after: RPCError(mapping: error), stream.metadata)
          else { throw error }
          return try await forwarding.forward(stream, request: bytes, to: target) { timeout.touch() }
        }
        try await call.run(from: source, withRoot: wantsRoot(request), progress: timeout) {
          try await body(request, call.path, $0)
        }
      }
    } catch {
      throw RPCError(mapping: error)
    }
  }
}
