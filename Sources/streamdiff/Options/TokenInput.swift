import ArgumentParser
import Glibc
import StreamDiffCore
import StreamDiffService
import StreamDiffTransport

/// Reads a token from the environment, a file, standard input or a prompt. All functions block.
enum TokenInput {
  private static let variableName = ConnectionSettings.Profile.tokenVariable.rawValue
  /// `invite` keeps its pipe open until the server has the token's rights, which takes about a second.
  private static let pipeClosing = Duration.seconds(5)
  /// The longest pause between the lines of one paste.
  private static let pastePause = Duration.milliseconds(200)

  /// The value of STREAMDIFF_TOKEN. The first use removes it from the environment and from /proc, so that no child sees it.
  static let variable: [UInt8]? = {
    guard let value = getenv(variableName) else { return nil }
    let bytes = Array(UnsafeRawBufferPointer(start: value, count: strlen(value)))
    memset(value, 0, bytes.count)
    unsetenv(variableName)
    return bytes
  }()

  /// The file in which `login` saves a token; `nil` if the user has no home directory.
  static var loginPath: String? { Remotes.directory.map { $0 + "/token" } }
  static var hasLogin: Bool { loginPath.map(PathText.exists) ?? false }

  /// Whether a person can answer a prompt. A background job would be stopped by it.
  static var canPrompt: Bool {
    guard isatty(STDIN_FILENO) == 1 else { return false }
    return [getpgrp(), -1].contains(tcgetpgrp(STDIN_FILENO))
  }

  /// Hides STREAMDIFF_TOKEN, and refuses a token where an error message would repeat it. Call it before threads start.
  static func protect(arguments: [String]) throws(ExitCode) {
    _ = variable
    // A token is a valid value for a key.
    let words = arguments.first == "put" ? [] : arguments
    let misused = ["SERVER", "REMOTE", "KEYSPACE", "TLS_CERT", "TLS_KEY", "TLS_CA"].map { "STREAMDIFF_" + $0 }
      .first { name in
        getenv(name).map { AccessToken.appears(in: Array(String(cString: $0).utf8)) } ?? false
      }
    if let misused {
      Output.complain("\(misused) holds a token: set \(variableName) instead")
    } else if words.contains(where: { AccessToken.appears(in: Array($0.utf8)) }) {
      Output.complain(
        "other users can see a token in an argument: give it on standard input, in \(variableName) or with --token-file, "
          + "and remove this command from your shell's history")
    } else {
      return
    }
    throw .validationFailure
  }

  static func fromVariable() throws(TLSError) -> LoadedToken {
    try LoadedToken(in: variable ?? [], from: variableName)
  }

  static func fromLogin() throws(TLSError) -> LoadedToken {
    guard let loginPath, hasLogin else {
      throw TLSError("no token is saved for this user: run `streamdiff login`")
    }
    return try LoadedToken(file: loginPath)
  }

  /// - Parameter path: a file, a pipe such as `<(command)`, or `-` for standard input.
  static func fromFile(_ path: String) throws(TLSError) -> LoadedToken {
    if path == "-" { return try fromStandardInput() }
    var status = stat()
    guard stat(path, &status) == 0, status.st_mode & S_IFMT == S_IFIFO else {
      return try LoadedToken(file: path)
    }
    let descriptor = open(path, O_RDONLY | O_CLOEXEC)
    guard descriptor >= 0 else { throw TLSError("cannot read \(path): \(String(cString: strerror(errno)))") }
    defer { close(descriptor) }
    return try LoadedToken(in: read(descriptor) { _ in true }, from: path)
  }

  /// Prompts if standard input is a terminal.
  static func fromStandardInput() throws(TLSError) -> LoadedToken {
    guard isatty(STDIN_FILENO) == 0 else {
      guard let token = try fromPrompt(orElse: nil) else {
        throw TLSError("the input \(AccessToken.Fault.missing)")
      }
      return token
    }
    let text = read(STDIN_FILENO) {
      (try? AccessToken(in: $0)) == nil || StandardInput.isReadable(within: pipeClosing)
    }
    return try LoadedToken(in: text, from: "standard input")
  }

  /// Reads a pasted token without showing it.
  /// - Parameter alternative: what an empty answer chooses.
  /// - Returns: `nil` for an empty answer.
  static func fromPrompt(orElse alternative: String?) throws(TLSError) -> LoadedToken? {
    var saved = termios()
    tcgetattr(STDIN_FILENO, &saved)
    var hidden = saved
    // Without ICANON, a line has no limit. Without ISIG, Ctrl-C arrives as a byte, so the terminal can be restored first.
    hidden.c_lflag &= ~tcflag_t(ECHO | ICANON | ISIG)
    tcsetattr(STDIN_FILENO, TCSANOW, &hidden)
    Output.note(
      "Paste the token (it stays hidden), then press Enter\(alternative.map { ". Enter alone uses \($0)" } ?? ""): "
    )
    let interrupt: UInt8 = 3
    let endOfFile: UInt8 = 4
    let text = read(STDIN_FILENO) { text in
      guard !text.contains(interrupt), !text.contains(endOfFile) else { return false }
      return text.last != UInt8(ascii: "\n")
        || StandardInput.isReadable(within: isIncomplete(text) ? pastePause * 10 : pastePause)
    }
    tcsetattr(STDIN_FILENO, TCSAFLUSH, &saved)
    Output.note("\n")
    if text.contains(interrupt) { exit(128 + SIGINT) }
    return text.allSatisfy { $0 <= UInt8(ascii: " ") } ? nil : try LoadedToken(in: text, from: "the input")
  }

  private static func isIncomplete(_ text: [UInt8]) -> Bool {
    do { _ = try AccessToken(in: text) } catch { return error == .incomplete }
    return false
  }

  /// Reads until the input ends, exceeds the limit of the parser, or `wantsMore` returns false for the text so far.
  private static func read(_ descriptor: Int32, while wantsMore: ([UInt8]) -> Bool) -> [UInt8] {
    var text: [UInt8] = []
    var block = [UInt8](repeating: 0, count: 4096)
    while text.count <= AccessToken.maximumTextBytes, wantsMore(text) {
      let count = block.withUnsafeMutableBytes { Glibc.read(descriptor, $0.baseAddress, $0.count) }
      guard count > 0 || count < 0 && errno == EINTR else { break }
      text += block.prefix(max(0, count))
    }
    return text
  }
}
