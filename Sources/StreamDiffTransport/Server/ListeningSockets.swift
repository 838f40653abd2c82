import Glibc
package import NIOCore
package import NIOPosix
import Synchronization

/// The listening sockets of a process, by name. They stay open while it executes another binary, so that the kernel queues
/// new connections instead of refusing them.
package final class ListeningSockets: Sendable {
  package static let shared = ListeningSockets()

  /// A second descriptor for each socket, which outlives its channel; `nil` in a process that is never upgraded.
  private let kept = Mutex<[String: CInt]?>(nil)

  package var descriptors: [String: CInt] { kept.withLock { $0 ?? [:] } }

  /// Keeps sockets open from now on, starting with those of the previous binary.
  package func keep(inheriting inherited: [String: CInt]) {
    let listening = inherited.filter { Self.isListening($0.value) }
    for descriptor in listening.values { _ = fcntl(descriptor, F_SETFD, FD_CLOEXEC) }
    kept.withLock { $0 = listening }
  }

  /// Lets the sockets close with their channels, so that a server that stops for good refuses connections.
  package func release() {
    for descriptor in kept.withLock({ $0.take() ?? [:] }).values { close(descriptor) }
  }

  /// Accepts on the inherited socket of this name, or binds a new one.
  package nonisolated(nonsending) func bind(
    _ bootstrap: ServerBootstrap, name: String, host: String, port: Int
  )
    async throws -> any Channel
  {
    if let inherited = descriptors[name] {
      let channel = try await bootstrap.withBoundSocket(Self.duplicate(inherited)).get()
      widenBacklogs()  // SwiftNIO has reset it to 128
      return channel
    }
    let channel = try await bootstrap.bind(host: host, port: port).get()
    guard kept.withLock({ $0 != nil }) else { return channel }
    let copy = try await channel.eventLoop.submit {
      try channel.pipeline.syncOperations.withUnsafeTransportIfAvailable(of: CInt.self) {
        try Self.duplicate($0)
      }
    }.get()
    kept.withLock { $0?[name] = copy }
    return channel
  }

  /// Checks that `bind` could succeed now. The socket never listens, so no client reaches it. Blocks.
  /// - Throws: what `bind` would.
  package func checkAvailable(name: String, host: String, port: Int) throws {
    guard descriptors[name] == nil else { return }
    try SocketAddress.makeAddressResolvingHost(host, port: port).withSockAddr { address, length in
      let descriptor = socket(
        CInt(address.pointee.sa_family), CInt(SOCK_STREAM.rawValue | SOCK_CLOEXEC.rawValue), 0)
      guard descriptor >= 0 else { throw IOError(errnoCode: errno, reason: "socket") }
      defer { close(descriptor) }
      var reuses: CInt = 1
      setsockopt(descriptor, SOL_SOCKET, SO_REUSEADDR, &reuses, socklen_t(MemoryLayout<CInt>.size))
      guard Glibc.bind(descriptor, address, socklen_t(length)) == 0 else {
        throw IOError(errnoCode: errno, reason: "bind")
      }
    }
  }

  /// Lets as many connections wait as `net.core.somaxconn` allows.
  package func widenBacklogs() {
    for descriptor in descriptors.values { listen(descriptor, .max) }
  }

  private static func duplicate(_ descriptor: CInt) throws -> CInt {
    let copy = fcntl(descriptor, F_DUPFD_CLOEXEC, STDERR_FILENO + 1)
    guard copy >= 0 else { throw IOError(errnoCode: errno, reason: "fcntl") }
    return copy
  }

  private static func isListening(_ descriptor: CInt) -> Bool {
    var accepts: CInt = 0
    var size = socklen_t(MemoryLayout<CInt>.size)
    return getsockopt(descriptor, SOL_SOCKET, SO_ACCEPTCONN, &accepts, &size) == 0 && accepts != 0
  }
}

extension Channel {
  /// Closes a listening channel, and returns when the sockets that it has accepted are connections.
  ///
  /// SwiftNIO sets up an accepted socket on its own loop, passes it back to the listener, and then registers it. A listener
  /// that closes in between resets the socket.
  func stopAccepting(childLoops: [any EventLoop]) async {
    try? await setOption(.autoRead, value: false).get()
    for loop in childLoops + [eventLoop] + childLoops { try? await loop.flatSubmit { loop.submit {} }.get() }
    try? await close()
  }
}
