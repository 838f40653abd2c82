import Glibc

/// Tells systemd the state of a `Type=notify` service: one datagram to `NOTIFY_SOCKET`, as sd_notify(3) specifies.
enum ServiceManager {
  enum State: String {
    case ready = "READY"
    case reloading = "RELOADING"
    case stopping = "STOPPING"
  }

  static func notify(_ state: State, status: String) { send("\(state.rawValue)=1", status: status) }

  /// Keeps a unit's `TimeoutStartSec` from ending the server within the next 90 seconds, which is its default.
  static func extendStart(status: String) { send("EXTEND_TIMEOUT_USEC=90000000", status: status) }

  /// Does nothing without a service manager, and waits at most a second for one.
  private static func send(_ assignment: String, status: String) {
    guard let variable = getenv("NOTIFY_SOCKET") else { return }
    var path = Array(String(cString: variable).utf8)
    var address = sockaddr_un()
    guard !path.isEmpty, path.count <= MemoryLayout.size(ofValue: address.sun_path) else { return }
    if path[0] == UInt8(ascii: "@") { path[0] = 0 }  // the abstract namespace
    address.sun_family = sa_family_t(AF_UNIX)
    withUnsafeMutableBytes(of: &address.sun_path) { $0.copyBytes(from: path) }

    let descriptor = socket(AF_UNIX, Int32(SOCK_DGRAM.rawValue | SOCK_CLOEXEC.rawValue), 0)
    guard descriptor >= 0 else { return }
    defer { close(descriptor) }
    var timeout = timeval(tv_sec: 1, tv_usec: 0)
    setsockopt(descriptor, SOL_SOCKET, SO_SNDTIMEO, &timeout, socklen_t(MemoryLayout<timeval>.size))
    let message = "\(assignment)\nSTATUS=\(status.prefix { !$0.isNewline })\n"
    let length = socklen_t(MemoryLayout<sa_family_t>.size + path.count)
    withUnsafePointer(to: address) { pointer in
      pointer.withMemoryRebound(to: sockaddr.self, capacity: 1) {
        _ = sendto(descriptor, message, message.utf8.count, 0, $0, length)
      }
    }
  }
}
