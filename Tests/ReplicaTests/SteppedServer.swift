import Simulator
import StreamDiffCore
import StreamDiffReplica
import StreamDiffStorage

/// A single server on virtual time, whose calls return when their commands are applied.
final class SteppedServer {
  private let configuration: ReplicaConfiguration
  private let clock = VirtualClock()
  private var simulation = Simulation<Void>(seed: 1)
  private var process: VirtualProcess?
  private var starts: UInt64 = 0

  var replica: SteppedReplica { process!.replica }

  init(_ configuration: ReplicaConfiguration) throws {
    self.configuration = configuration
    try start()
  }

  func start() throws {
    clock.advance(to: simulation.now)
    let process = try VirtualProcess(opening: configuration, on: clock, number: starts)
    (self.process, starts) = (process, starts + 1)
    simulation.start(process)
    run(for: .seconds(1))
  }

  func stop() throws {
    replica.finish(ReplicaError(.unavailable, "a test stops it"))
    run(for: .seconds(1))
    defer { kill() }
    try replica.close()
  }

  func kill() {
    process?.kill()
    process = nil
  }

  /// Runs for some time, or until the end of the step that makes `isDone` true.
  func run(for duration: Duration, until isDone: () -> Bool = { false }) {
    let end = simulation.now + duration
    if let process { simulation.schedule(process) }
    while !isDone(), simulation.next(until: end) != nil {}
  }

  /// Lets time pass before the next step of any part. To the part that has just run, its step has lasted that long.
  func stall(for duration: Duration) {
    process?.pause(until: simulation.now + duration)
    run(for: duration)
  }

  /// - Parameter places: whether the log stores the pieces of a batch in a pack.
  @discardableResult
  func apply(_ command: Command, places: Bool = true) throws -> Applied {
    let placed = places ? command.placeableBatch.flatMap { replica.place($0) } : nil
    return try wait { done in try replica.submit(command, at: placed, now: simulation.now, completion: done) }
      .get()
  }

  func compact() throws {
    if let failure: ReplicaError = try wait(for: { replica.compact(completion: $0) }) { throw failure }
  }

  private func wait<Answer: Sendable>(for call: (@escaping @Sendable (Answer) -> Void) throws -> Void) throws
    -> Answer
  {
    let answers = AsyncCondition<[Answer]>([])
    try call { answer in answers.withLock { $0.append(answer) } }
    run(for: .seconds(10)) { answers.withLock { !$0.isEmpty } }
    guard let answer = answers.withLock({ $0.first }) else { throw Broken("a call got no answer") }
    return answer
  }
}
