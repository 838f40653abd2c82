/// Tests the conditions of a put on one small object.
///
/// Several writers may probe at once, and none needs the right to delete. The object stays, so that one writer's cleanup
/// cannot make another's put succeed.
///
/// With `--single-writer`, swaps are unconditional. A writer still compares the head just before its swap, which
/// catches most overlaps, but not all.
///
/// rclone 1.73 and Garage 2.2 ignore the conditions, and so need `--single-writer`.
struct ConditionProbe {
  static let falseMatch = PutCondition.matching(EntityTag("\"\(String(repeating: "0", count: 32))\""))
  private static let content = Array("StreamDiff tests conditional writes with this object.\n".utf8)
  /// Bounds the puts whose replies are lost, and the races with other probes.
  private static let attempts = 4

  let store: any ObjectStore
  /// Writes the object.
  let put: ([UInt8], PutCondition) async throws -> Void

  func prepare() async throws { try await put(Self.content, .none) }

  func refuses(_ condition: PutCondition) async throws -> Bool {
    var attemptsLeft = Self.attempts
    while true {
      do {
        try await put(Self.content, condition)
        return false
      } catch let error as ObjectStoreError {
        attemptsLeft -= 1
        switch error.code {
        case .preconditionFailed: return true
        // The content is always the same, so the outcome does not matter.
        case .outcomeUnknown where attemptsLeft > 0: continue
        default: throw error
        }
      }
    }
  }

  /// With SSE-KMS each put makes a new tag, so a refusal counts only if the tag has stayed the same.
  func acceptsTrueMatch() async throws -> Bool {
    var refused: EntityTag?
    for _ in 0..<Self.attempts {
      guard let tag = try await store.get(ObjectName.probe, limit: Self.content.count).tag, tag != refused
      else {
        return false
      }
      guard try await refuses(.matching(tag)) else { return true }
      refused = tag
    }
    throw ObjectStoreError(
      .transient, "\(store.address.describe(ObjectName.probe)) keeps changing: try again")
  }
}

extension ObjectStore {
  /// Tests whether a put fails if its condition is false, and succeeds if it is true. Some S3 servers accept the headers
  /// and ignore them, and others refuse every condition.
  package func honorsConditions() async throws -> Bool {
    if case .directory = address.location { return true }
    let probe = ConditionProbe(store: self) { try await put(ObjectName.probe, $0, if: $1) }
    try await probe.prepare()
    do {
      for condition in [.absent, ConditionProbe.falseMatch] {
        guard try await probe.refuses(condition) else { return false }
      }
    } catch let error as ObjectStoreError where error.code == .unsupported {
      return false
    }
    return try await probe.acceptsTrueMatch()
  }
}
