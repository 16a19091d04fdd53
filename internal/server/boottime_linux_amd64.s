#include "textflag.h"

// func callClock(f uintptr, clock int32, t *unix.Timespec)
//
// The function is C, and uses this goroutine's stack. The frame makes sure that there is enough of it: some kernels' vDSO touches what is
// 4 KiB below.
TEXT ·callClock(SB), 0, $4096-24
	MOVQ f+0(FP), AX
	MOVL clock+8(FP), DI
	MOVQ t+16(FP), SI
	MOVQ SP, R12 // C keeps R12
	ANDQ $~15, SP
	CALL AX
	MOVQ R12, SP
	RET
