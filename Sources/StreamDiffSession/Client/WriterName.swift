import Glibc

/// Names this process to other writers, and in the versions that it publishes.
package enum WriterName {
  package static var machine: [UInt8] {
    var host = utsname()
    uname(&host)
    return withUnsafeBytes(of: host.nodename) { Array($0.prefix { $0 != 0 }) }
  }

  package static var current: String {
    let user = getpwuid(getuid()).map { String(cString: $0.pointee.pw_name) } ?? "user \(getuid())"
    return "\(user)@\(String(decoding: machine, as: UTF8.self)), process \(getpid())"
  }
}
