import CJemalloc
import StreamDiffCore
import StreamDiffFiles

/// The program is linked with jemalloc: with glibc's, a group took a quarter fewer writes, since messages,
/// entries and batches are freed by other threads than those that allocate them.
public enum Allocator {
  /// How long freed memory is kept for the next burst before the system has it back.
  private static let decayMilliseconds = 1000

  /// To be called first of all, before another thread starts.
  public static func configure() {
    write("arenas.dirty_decay_ms", decayMilliseconds)  // of heaps that are made from now on
    write("arena.0.dirty_decay_ms", decayMilliseconds)  // of the first, which exists
    // Otherwise a process that has nothing to do gives nothing back. Under a low limit, their stacks would cost more, and jemalloc
    // would try for ever to start them.
    write("background_thread", HostResources.mappableBytes >= 1 << 30)
  }

  /// Keeps freed blocks of 8 MiB or more for as long as smaller ones. jemalloc would return them to the system at once, so
  /// every page of every write buffer of the state would cause a page fault.
  package static func reuseLargeBlocks() {
    var block = mallocx(8 << 20, 0)
    guard let allocated = block else { return }
    defer { dallocx(allocated, 0) }
    var (heap, size) = (CUnsignedInt(0), MemoryLayout<CUnsignedInt>.size)
    guard mallctl("arenas.lookup", &heap, &size, &block, MemoryLayout<UnsafeRawPointer>.size) == 0 else {
      return
    }
    write("arena.\(heap).dirty_decay_ms", decayMilliseconds)
    write("arena.\(heap).oversize_threshold", UInt.max)
  }

  /// Returns freed memory to the system without delay, at the cost of more page faults. The reader of a repository passes
  /// large buffers between many threads, whose heaps would together keep more than it uses.
  package static func returnMemoryAtOnce() {
    write("arenas.dirty_decay_ms", 0)
    var (heaps, size) = (CUnsignedInt(0), MemoryLayout<CUnsignedInt>.size)
    guard mallctl("arenas.narenas", &heaps, &size, nil, 0) == 0 else { return }
    for heap in 0..<heaps { write("arena.\(heap).dirty_decay_ms", 0) }
  }

  /// Bytes that are allocated now.
  static var bytesInUse: Int {
    // Figures are those of the last epoch.
    write("epoch", UInt64(1))
    var (bytes, size) = (0, MemoryLayout<Int>.size)
    return mallctl("stats.allocated", &bytes, &size, nil, 0) == 0 ? bytes : 0
  }

  /// Frees codec contexts that are not used for a while, until its task is cancelled.
  public static func freeIdle() async {
    await CodecPool.node.freeIdlePeriodically()
  }

  /// A setting that the allocator refuses costs memory or time, and nothing else.
  private static func write<Value: BitwiseCopyable>(_ name: String, _ value: Value) {
    var value = value
    _ = mallctl(name, nil, nil, &value, MemoryLayout<Value>.size)
  }
}
