package cli

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/keyquorum/keyquorum/internal/pace"
)

const progressInterval = 2 * time.Second

// Progress reports long work on standard error, one line per progressInterval. Quick work prints nothing.
type Progress struct {
	step    atomic.Pointer[string]
	bytes   atomic.Int64
	stop    context.CancelFunc
	printer sync.WaitGroup
}

// StartProgress starts reporting. Nothing else may write to s.Err until Stop. With --json it reports nothing.
func StartProgress(s *Session, step string) *Progress {
	ctx, stop := context.WithCancel(context.Background())
	p := &Progress{stop: stop}
	p.Step(step)
	if !s.JSON {
		p.printer.Go(func() { p.print(ctx, s.Err) })
	}
	return p
}

func (p *Progress) print(ctx context.Context, out *Printer) {
	for start := time.Now(); pace.Sleep(ctx, progressInterval); {
		step, elapsed := *p.step.Load(), time.Since(start).Round(time.Second)
		if mib := p.bytes.Load() >> 20; mib > 0 {
			out.Printf("%s: %d MiB (%v)\n", step, mib, elapsed)
		} else {
			out.Printf("%s (%v)\n", step, elapsed)
		}
	}
}

// Step names the work that begins now.
func (p *Progress) Step(step string) {
	p.bytes.Store(0)
	p.step.Store(&step)
}

// Write counts bytes for the current step.
func (p *Progress) Write(b []byte) (int, error) {
	p.bytes.Add(int64(len(b)))
	return len(b), nil
}

// Stop ends the reports. It can be called more than once.
func (p *Progress) Stop() {
	p.stop()
	p.printer.Wait()
}
