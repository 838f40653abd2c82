import StreamDiffCore

extension SplitMix64 {
  init(seed: Int) { self.init(seed: UInt64(seed)) }

  mutating func bytes(_ count: Int) -> [UInt8] {
    // Without optimization, ranges and `UInt8.random` take many times as long for the same bytes.
    [UInt8](unsafeUninitializedCapacity: count) { buffer, filled in
      while filled < count {
        buffer[filled] = UInt8(truncatingIfNeeded: next() as UInt64)
        filled += 1
      }
    }
  }
}
