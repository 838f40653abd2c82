import Glibc
import StreamDiffCore
import StreamDiffFiles
import StreamDiffTransport
import Synchronization

/// The `credential_process` of a profile. Its command and both of its outputs may hold secrets, so no error quotes them.
package struct CredentialProcess: Equatable, Sendable {
  private let command: String
  /// Names the setting in messages.
  let source: String

  /// - Parameter profile: how messages name the profile.
  package init(_ command: String, of profile: String) {
    (self.command, source) = (command, "the credential_process of \(profile)")
  }

  /// The words of the command that may name its program or a file that it reads.
  var paths: [String] {
    command.split { $0.isWhitespace || "\"'=<".contains($0) }.filter { $0.contains("/") }.map(String.init)
  }

  /// Runs the command in /bin/sh, without input. A timeout or cancellation kills it.
  package func run(timeout: Duration = StorageLimits.credentialProcessTimeout) async throws
    -> IssuedCredentials
  {
    var ends: [CInt] = [-1, -1]
    guard pipe(&ends) == 0 else {
      throw ObjectStoreError(.failed, "cannot start \(source): \(String(cString: strerror(errno)))")
    }
    defer { for end in ends { close(end) } }
    let reader: CInt = ends[0]
    _ = fcntl(reader, F_SETFL, O_NONBLOCK)

    let process: ShellCommand
    do {
      process = try ShellCommand(
        arguments: ["/bin/sh", "-c", command], output: ends[1], discardsErrors: true, mayPrompt: true)
    } catch { throw ObjectStoreError(.failed, "\(source): \(error.detail)") }
    let output: [UInt8]? = try await withDeadline(.now + timeout) { try await collect(process, from: reader) }
    guard let output else {
      throw ObjectStoreError(
        .transient, "\(source) has not finished in \(TimeSpan(timeout)); check that it waits for no input")
    }
    do { return try IssuedCredentials(processOutput: output) } catch {
      throw failure("printed output that \(error.reason)")
    }
  }

  /// Reads until the process ends. The end of the pipe is no signal, because the command may leave an agent behind that
  /// keeps it open.
  private func collect(_ process: ShellCommand, from pipe: CInt) async throws -> [UInt8] {
    let output = Mutex<[UInt8]>([])
    do {
      try await withThrowingTaskGroup(of: Void.self) { group in
        defer { group.cancelAll() }
        group.addTask { try await process.wait(killsAtOnce: true) }
        group.addTask { @Sendable in
          while true {
            try output.withLock { try drain(pipe, into: &$0) }
            try await Task.sleep(for: .milliseconds(10))
          }
        }
        _ = try await group.next()
      }
    } catch let error as ClientFailure {
      throw failure(
        "failed: \(error.detail)" + (process.isNotFound ? ", because the shell did not find it" : ""))
    }
    var bytes: [UInt8] = output.withLock { $0 }
    try drain(pipe, into: &bytes)
    return bytes
  }

  private func drain(_ pipe: CInt, into output: inout [UInt8]) throws(ObjectStoreError) {
    var buffer = [UInt8](repeating: 0, count: 4096)
    while case let count = read(pipe, &buffer, 4096), count > 0 {
      output += buffer[..<count]
      guard output.count <= StorageLimits.credentialBytes else {
        throw failure("printed more than \(StorageLimits.credentialBytes) bytes")
      }
    }
  }

  private func failure(_ problem: String) -> ObjectStoreError {
    ObjectStoreError(.denied, "\(source) \(problem); run that command yourself to see its messages")
  }
}
