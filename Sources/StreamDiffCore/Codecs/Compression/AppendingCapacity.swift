#if compiler(<6.3)
  extension [UInt8] {
    /// Stands in for the method of Swift 6.3. Unlike that one, it first fills the added bytes with zeros.
    ///
    /// If `initializer` throws, the array keeps the bytes that were written until then.
    mutating func append<Failure: Error>(
      addingCapacity capacity: Int,
      initializingWith initializer: (inout OutputSpan<UInt8>) throws(Failure) -> Void
    ) throws(Failure) {
      let start = count
      var written = 0
      append(contentsOf: repeatElement(0, count: capacity))
      defer { removeLast(capacity - written) }
      try unsafe withUnsafeMutableBufferPointer { bytes throws(Failure) in
        let added = unsafe UnsafeMutableBufferPointer(rebasing: bytes[start...])
        var span = unsafe OutputSpan(buffer: added, initializedCount: 0)
        defer { written = span.count }
        try initializer(&span)
      }
    }
  }
#endif
