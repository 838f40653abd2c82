import Glibc
import StreamDiffCore
import StreamDiffService
import StreamDiffTransport

/// A user of this machine.
struct SystemUser {
  let name: String
  let id: uid_t
  let group: gid_t

  init?(named name: String) { self.init(getpwnam(name)) }

  /// - Returns: `nil` if the path does not exist, or its owner has no name.
  init?(ownerOf path: String) {
    var status = stat()
    self.init(stat(path, &status) == 0 ? getpwuid(status.st_uid) : nil)
  }

  private init?(_ entry: UnsafeMutablePointer<passwd>?) {
    guard let entry = entry?.pointee else { return nil }
    name = String(cString: entry.pw_name)
    id = entry.pw_uid
    group = entry.pw_gid
  }

  /// Finds a system user, or creates one who cannot log in.
  static func ensure(_ name: String, home: String) async throws -> SystemUser {
    if let user = SystemUser(named: name) { return user }
    try await SystemTools.run([
      "useradd", "--system", "--user-group", "--no-create-home", "--home-dir", home, "--shell", "/bin/false",
      name,
    ])
    guard let user = SystemUser(named: name) else {
      throw ClientFailure(.failed, "useradd has not created the user \(name)")
    }
    return user
  }

  /// Gives up root's privileges, and starts this command again as this user. Changing the ids is not enough, because glibc
  /// skips the main thread once Dispatch has parked it.
  /// - Parameter needed: a file that the new process must be able to read.
  func restartCommand(needing needed: String) throws(ClientFailure) -> Never {
    let path = Executable.startPath()
    guard initgroups(name, group) == 0, setgid(group) == 0, setuid(id) == 0, access(needed, R_OK) == 0 else {
      throw ClientFailure(
        .failed, "cannot read \(needed) as the user \(name): \(String(cString: strerror(errno)))")
    }
    let reason = Executable(access(path, X_OK) == 0 ? path : Executable.runningPath).execute(
      keeping: [], variables: [])
    throw ClientFailure(.failed, "the user \(name) cannot run \(path): \(reason)")
  }

  /// Whether a command succeeds with this user's rights.
  func canRun(_ words: [String]) async -> Bool {
    await SystemTools.succeeds(["runuser", "-u", name, "--"] + words)
  }

  /// The absolute path of this program, for a unit that runs as this user.
  func program() async throws -> String {
    let path = PathIdentity.absolute(Executable.startPath())
    guard await canRun([path, "--version"]) else {
      throw ClientFailure(
        .refused,
        "the user \(name) cannot run \(path): install it where all users can, such as under /usr/local")
    }
    return path
  }
}

/// Runs the programs with which `init` and `deploy --service` set up a machine. No shell sees their arguments.
enum SystemTools {
  static let unitDirectory = "/etc/systemd/system"

  /// The test of sd_booted(3).
  static var hasSystemd: Bool { PathText.exists("/run/systemd/system") }

  /// Searches PATH, and then the directories that `su` leaves out of it.
  static func path(of program: String) -> String? {
    let listed = getenv("PATH").map { String(cString: $0).split(separator: ":") } ?? []
    let directories = listed.filter { $0.hasPrefix("/") } + ["/usr/sbin", "/usr/bin", "/sbin", "/bin"]
    return directories.map { "\($0)/\(program)" }.first { access($0, X_OK) == 0 }
  }

  static func run(_ words: [String], output: CInt = STDERR_FILENO) async throws {
    guard let program = path(of: words[0]) else {
      throw ClientFailure(.failed, "cannot find \(words[0]): install it")
    }
    do { try await ShellCommand(arguments: [program] + words.dropFirst(), output: output).wait() } catch {
      throw ClientFailure(.failed, "`\(shellCommandLine(words))` failed: \(ClientFailure(error).detail)")
    }
  }

  static func succeeds(_ words: [String]) async -> Bool {
    let sink = open("/dev/null", O_WRONLY | O_CLOEXEC)
    defer { close(sink) }
    return (try? await run(words, output: sink)) != nil
  }

  /// Enables a unit whose file may have changed, and starts or restarts it.
  static func activate(_ unit: String, restarting: Bool) async throws {
    try await run(["systemctl", "daemon-reload"])
    try await run(["systemctl", "--quiet", "--no-reload", "enable", unit])
    try await run(["systemctl", restarting ? "restart" : "start", unit])
  }

  /// Disables a unit, and waits until it has stopped.
  static func deactivate(_ unit: String) async throws {
    try await run(["systemctl", "--quiet", "disable", unit])
    do { try await run(["systemctl", "stop", unit]) } catch {
      // systemd refuses to stop an inactive unit whose file is invalid.
      if await succeeds(["systemctl", "is-active", unit]) { throw error }
    }
    // A failed unit would stay listed without its file.
    _ = await succeeds(["systemctl", "reset-failed", unit])
  }

  /// Gives new files the modes that their creator asks for. A service could not read its files after a strict umask.
  static func useStandardUmask() { umask(0o022) }
}
