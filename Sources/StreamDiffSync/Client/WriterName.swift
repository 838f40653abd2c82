import Glibc

/// Names this process to other writers, and in the versions that it publishes.
enum WriterName {
  static var current: String {
    var host = utsname()
    uname(&host)
    let machine = withUnsafeBytes(of: host.nodename) { Array($0.prefix { $0 != 0 }) }
    let user = getpwuid(getuid()).map { String(cString: $0.pointee.pw_name) } ?? "user \(getuid())"
    return "\(user)@\(String(decoding: machine, as: UTF8.self)), process \(getpid())"
  }
}
