import StreamDiffCore
import Testing

@Suite("AsyncCondition")
struct AsyncConditionTests {
  @Test("a task resumes when an update makes its condition true")
  func wakes() async {
    let condition = AsyncCondition(0)
    async let value = condition.wait { $0 >= 3 ? $0 : nil }
    for _ in 0..<3 { condition.update { $0 += 1 } }
    #expect(await value == 3)
  }

  @Test("one task's change meets another's condition: a bounded queue loses and repeats nothing")
  func boundedQueue() async {
    let queue = AsyncCondition([Int]())
    let count = 2000
    let taken = await withTaskGroup(of: [Int].self) { group in
      for producer in 0..<4 {
        group.addTask {
          for number in 0..<count {
            await queue.wait { elements in
              guard elements.count < 3 else { return Void?.none }
              elements.append(producer * count + number)
              return ()
            }
          }
          return []
        }
      }
      for _ in 0..<4 {
        group.addTask {
          var own: [Int] = []
          for _ in 0..<count { own.append(await queue.wait { $0.isEmpty ? nil : $0.removeFirst() }) }
          return own
        }
      }
      return await group.reduce(into: []) { $0 += $1 }
    }
    #expect(taken.sorted() == Array(0..<4 * count))
  }

  @Test("a cancelled task resumes with an error, before or during its wait, and changes nothing")
  func cancelled() async {
    let condition = AsyncCondition([1: false])
    for index in 0..<200 {
      let task = Task {
        if index % 2 == 0 { await Task.yield() }
        return try await condition.waitUnlessCancelled { $0[1] == true ? () : nil }
      }
      if index % 3 == 0 { await Task.yield() }
      task.cancel()
      await #expect(throws: CancellationError.self) { try await task.value }
    }
    // Nobody is left in the list: a task that waits now is the only one.
    let task = Task {
      try await condition.waitUnlessCancelled { $0.removeValue(forKey: 1) == true ? 5 : nil }
    }
    condition.update { $0[1] = true }
    let value = try? await task.value
    #expect(value == 5 || condition.withLock { $0[1] } != nil)
  }

  @Test("an update that throws resumes tasks too")
  func throwing() async {
    struct Refused: Error {}
    let condition = AsyncCondition(false)
    async let done: Void = condition.wait { $0 ? () : nil }
    #expect(throws: Refused.self) {
      try condition.update { (isDone) throws(Refused) in
        isDone = true
        throw Refused()
      }
    }
    await done
  }

  @Test("tasks resume in the order of their arrival")
  func order() async {
    struct Row: Sendable {
      var looks = 0
      var tokens = 0
      var served: [Int] = []
    }
    let row = AsyncCondition(Row())
    var tasks: [Task<Void, Never>] = []
    for index in 0..<5 {
      let before = row.withLock { $0.looks }
      tasks.append(
        Task {
          await row.wait { row in
            row.looks += 1
            guard row.tokens > 0 else { return Void?.none }
            row.tokens -= 1
            row.served.append(index)
            return ()
          }
        })
      // A task that has looked a second time is in the list; so have all before it, once more.
      while row.withLock({ $0.looks }) < before + index + 2 { await Task.yield() }
    }
    for _ in 0..<5 { row.update { $0.tokens += 1 } }
    for task in tasks { await task.value }
    #expect(row.withLock { $0.served } == Array(0..<5))
  }
}
