import Glibc

extension OpenFile {
  /// Who has a file open for writing.
  enum Writers {
    case nobody, somebody
    /// Only the file's owner may ask.
    case hidden
    case unknown
  }

  private static let setLease: Int32 = 1024
  private static let setSignal: Int32 = 10

  /// False also if the kernel does not tell. A network file system refuses a lease for other reasons too.
  package var isOpenForWriting: Bool { writers == .somebody && !DirectoryWatcher.isShared(self) }

  /// The kernel refuses a read lease exactly while some process has the file open for writing (fcntl(2)).
  var writers: Writers {
    // A writer that opens the file meanwhile breaks the lease. SIGURG, unlike SIGIO, does not end this process.
    guard fcntl(descriptor, Self.setSignal, SIGURG) == 0 else { return .unknown }
    guard fcntl(descriptor, Self.setLease, F_RDLCK) == 0 else {
      return errno == EAGAIN ? .somebody : errno == EACCES ? .hidden : .unknown
    }
    _ = fcntl(descriptor, Self.setLease, F_UNLCK)
    return .nobody
  }
}
