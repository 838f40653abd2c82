/// Picks the size of a sweep. Unoptimized code is many times slower, so a debug build runs a sample.
func testSize<Size>(_ full: Size, debug: Size) -> Size {
  #if DEBUG
    debug
  #else
    full
  #endif
}
