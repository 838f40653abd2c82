import Glibc
import NIOCore
import StreamDiffCore
import StreamDiffService

/// Sizes SwiftNIO's shared pools, which would otherwise have a thread for each processor of the host. The library leaves
/// them to the program that embeds it.
enum SharedPools {
  /// The threads of a command beside those that follow the width.
  private static let otherThreads: Int = 12

  /// Call this before anything uses a pool. SwiftNIO's own variables take precedence.
  /// - Throws: if the process cannot have its threads or descriptors. SwiftNIO would crash on that.
  static func configure(isServer: Bool) throws(ClientFailure) {
    let budget = HostResources.budget
    guard budget.descriptors >= ThreadBudget.leastDescriptors else {
      throw ClientFailure(
        .failed,
        "the limit of \(budget.descriptors) open files is too low: raise `ulimit -n`, or LimitNOFILE in a unit"
      )
    }
    let loops = budget.eventLoops(isServer: isServer)
    let width = budget.width(upTo: isServer ? ThreadBudget.serverCap : ThreadBudget.clientCap)
    if getenv("NIO_SINGLETON_GROUP_LOOP_COUNT") == nil { NIOSingletons.groupLoopCountSuggestion = loops }
    if getenv("NIO_SINGLETON_BLOCKING_POOL_THREAD_COUNT") == nil {
      NIOSingletons.blockingPoolThreadCountSuggestion = width
    }
    let needed = loops + 3 * width + (isServer ? 3 : 1) * otherThreads
    guard HostResources.mayLackThreads, !canStart(threads: needed) else { return }
    throw ClientFailure(
      .failed,
      "the system does not allow the \(needed) threads that this command may need: raise `ulimit -u`, `ulimit -v`, TasksMax in a "
        + "unit, or the container's limit on processes")
  }

  /// Starts threads that only wait, and ends them again.
  private static func canStart(threads count: Int) -> Bool {
    let gate = UnsafeMutablePointer<sem_t>.allocate(capacity: 1)
    sem_init(gate, 0, 0)
    var threads: [pthread_t] = []
    defer {
      for _ in threads { sem_post(gate) }
      for thread in threads { pthread_join(thread, nil) }
      sem_destroy(gate)
      gate.deallocate()
    }
    while threads.count < count {
      var thread = pthread_t()
      let status = pthread_create(
        &thread, nil,
        { gate in
          while let gate, sem_wait(gate.assumingMemoryBound(to: sem_t.self)) != 0 {}
          return nil
        }, gate)
      guard status == 0 else { return false }
      threads.append(thread)
    }
    return true
  }
}
