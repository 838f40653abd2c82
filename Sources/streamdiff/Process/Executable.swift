import Glibc
import StreamDiffService

/// A path, and the file that it led to when this value was made.
struct Executable: Equatable {
  /// Leads to the running binary, even after its file has been replaced.
  static let runningPath = "/proc/self/exe"

  let path: String
  /// Device, inode, size and modification time; `nil` if there is no such file.
  private let file: [Int]?

  init(_ path: String) {
    self.path = path
    var status = stat()
    guard stat(path, &status) == 0 else {
      file = nil
      return
    }
    file = [
      Int(bitPattern: status.st_dev), Int(bitPattern: status.st_ino), status.st_size, status.st_mtim.tv_sec,
      status.st_mtim.tv_nsec,
    ]
  }

  var hasChanged: Bool { self != Executable(path) }

  /// The path by which this process was started. Symbolic links stay unresolved, since an upgrade may switch one.
  static func startPath() -> String {
    let name = CommandLine.arguments[0]
    let directories = getenv("PATH").map { String(cString: $0).split(separator: ":") } ?? []
    let candidates = name.contains("/") ? [name] : directories.map { "\($0)/\(name)" }
    let running = Executable(runningPath).file
    if let running, let path = candidates.first(where: { Executable($0).file == running }) { return path }
    guard let resolved = realpath(runningPath, nil) else {
      return candidates.first { access($0, X_OK) == 0 } ?? name
    }
    defer { free(resolved) }
    return String(cString: resolved)
  }

  /// Replaces this process, keeping its arguments, its standard streams and `descriptors`.
  /// - Parameter variables: added to the environment, as NAME=VALUE.
  /// - Returns: only if that failed, with the reason.
  func execute(keeping descriptors: [CInt], variables: [String]) -> String {
    for descriptor in Self.openDescriptors() where descriptor > STDERR_FILENO {
      _ = fcntl(descriptor, F_SETFD, FD_CLOEXEC)
    }
    for descriptor in descriptors { _ = fcntl(descriptor, F_SETFD, 0) }

    // These would kill the new binary before it has its handlers. Blocking is not enough: Dispatch unblocks them.
    for number in [SIGHUP, SIGUSR2] { signal(number, SIG_IGN) }
    // The new binary inherits the mask of this worker thread, which blocks most signals.
    var none = sigset_t()
    sigemptyset(&none)
    pthread_sigmask(SIG_SETMASK, &none, nil)

    let added: [UnsafeMutablePointer<CChar>?] = variables.map { strdup($0) }
    defer { for variable in added { free(variable) } }
    var count = 0
    while environ[count] != nil { count += 1 }
    execve(path, CommandLine.unsafeArgv, added + UnsafeBufferPointer(start: environ, count: count + 1))
    return String(cString: strerror(errno))
  }

  private static func openDescriptors() -> [CInt] {
    ProcFileSystem.numbers(in: "/proc/self/fd") ?? Array(0..<min(getdtablesize(), 1 << 20))
  }
}
