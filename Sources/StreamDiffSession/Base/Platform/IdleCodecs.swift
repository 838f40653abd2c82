package import StreamDiffCore

extension CodecPool {
  /// Frees unused codec contexts every two seconds, until the task is cancelled.
  package func freeIdlePeriodically() async {
    while (try? await Task.sleep(for: .seconds(2))) != nil { freeIdle() }
  }
}
