package main

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/keyquorum/keyquorum/cmd/keyquorum/internal/cli"
)

const progressInterval = 2 * time.Second

// progress reports long work on standard error, one line per progressInterval. Quick work prints nothing.
type progress struct {
	step    atomic.Pointer[string]
	bytes   atomic.Int64
	stop    chan struct{}
	once    sync.Once
	printer sync.WaitGroup
}

// startProgress starts reporting. Nothing else may write to s.Err until Stop. With --json it reports nothing.
func startProgress(s *cli.Session, step string) *progress {
	p := &progress{stop: make(chan struct{})}
	p.Step(step)
	if !s.JSON {
		p.printer.Go(func() { p.print(s.Err) })
	}
	return p
}

func (p *progress) print(out *cli.Printer) {
	for start := time.Now(); ; {
		select {
		case <-p.stop:
			return
		case <-time.After(progressInterval):
		}
		step, elapsed := *p.step.Load(), time.Since(start).Round(time.Second)
		if mib := p.bytes.Load() >> 20; mib > 0 {
			out.Printf("%s: %d MiB (%v)\n", step, mib, elapsed)
		} else {
			out.Printf("%s (%v)\n", step, elapsed)
		}
	}
}

// Step names the work that begins now.
func (p *progress) Step(step string) {
	p.bytes.Store(0)
	p.step.Store(&step)
}

// Write counts bytes for the current step.
func (p *progress) Write(b []byte) (int, error) {
	p.bytes.Add(int64(len(b)))
	return len(b), nil
}

// Stop ends the reports. It can be called more than once.
func (p *progress) Stop() {
	p.once.Do(func() { close(p.stop) })
	p.printer.Wait()
}
