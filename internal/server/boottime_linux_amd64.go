package server

import (
	"debug/elf"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
)

// vdsoBootTime is bootTime without a system call, which takes thirty times as long. It calls the function that the kernel maps into each
// process for that (vDSO). It is nil if there is none.
func vdsoBootTime() func() time.Duration {
	const sysinfoEHDR = 33 // AT_SYSINFO_EHDR: where the vDSO begins
	auxv, _ := unix.Auxv()
	for _, entry := range auxv {
		if entry[0] != sysinfoEHDR {
			continue
		}
		if clock := findClock(entry[1]); clock != 0 {
			return func() time.Duration {
				var t unix.Timespec
				callClock(clock, unix.CLOCK_BOOTTIME, &t)
				return time.Duration(t.Nano())
			}
		}
	}
	return nil
}

// findClock returns the address of clock_gettime in the vDSO; 0 if it has none.
func findClock(vdso uintptr) uintptr {
	file, err := elf.NewFile(memory(vdso))
	if err != nil {
		return 0
	}
	symbols, err := file.DynamicSymbols()
	if err != nil {
		return 0
	}
	for _, s := range symbols {
		if s.Name == "__vdso_clock_gettime" {
			return vdso + uintptr(s.Value-file.Progs[0].Vaddr) // the first segment is the whole file
		}
	}
	return 0
}

// memory reads this process's memory from an address on.
type memory uintptr

// ReadAt implements io.ReaderAt.
func (m memory) ReadAt(p []byte, off int64) (int, error) {
	from := uintptr(m) + uintptr(off)
	return copy(p, unsafe.Slice(*(**byte)(unsafe.Pointer(&from)), len(p))), nil //nolint:gosec // G103: the kernel has mapped it for good
}

// callClock calls clock_gettime at the address f.
//
//go:noescape
func callClock(f uintptr, clock int32, t *unix.Timespec)
