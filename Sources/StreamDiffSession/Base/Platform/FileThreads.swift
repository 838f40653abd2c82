import NIOPosix
import Synchronization

/// Threads that read and write files of the command line: those of NIO's shared pool.
package enum FileThreads {
  package static var count: Int { HostResources.width }

  private static let running = Atomic<Int>(0)
  /// Whether files of this process are being read or written.
  package static var isBusy: Bool { running.load(ordering: .relaxed) > 0 }

  /// Counts `body` as work on files, such as an upload, so that a session does not blame the wait on its server.
  package static func countingAsBusy(_ body: () async throws -> Void) async rethrows {
    running.add(1, ordering: .relaxed)
    defer { running.subtract(1, ordering: .relaxed) }
    try await body()
  }

  /// Runs the tasks that prefer it on these threads. Such a task may block, and needs no change of thread for that.
  package static let executor: any TaskExecutor = FileExecutor()

  private final class FileExecutor: TaskExecutor {
    func enqueue(_ job: consuming ExecutorJob) {
      let job = UnownedJob(job)
      FileThreads.running.add(1, ordering: .relaxed)
      NIOThreadPool.singleton.submit { _ in
        job.runSynchronously(on: self.asUnownedTaskExecutor())
        FileThreads.running.subtract(1, ordering: .relaxed)
      }
    }
  }

  /// Runs `body`, which may block, and returns or throws what it does.
  package static func run<Value: Sendable, Failure: Error>(
    _ body: @escaping @Sendable () throws(Failure) -> Value
  ) async throws(Failure) -> Value {
    running.add(1, ordering: .relaxed)
    defer { running.subtract(1, ordering: .relaxed) }
    let result: Result<Value, Failure>
    do {
      result = try await NIOThreadPool.singleton.runIfActive {
        do throws(Failure) { return .success(try body()) } catch { return .failure(error) }
      }
    } catch {
      // The shared pool is never shut down, but refuses a cancelled task: its work is done on this thread.
      return try body()
    }
    return try result.get()
  }
}
