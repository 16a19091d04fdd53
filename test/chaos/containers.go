package main

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/keyquorum/keyquorum/test/chaos/sidecar"
)

// sidecar starts a sidecar beside a node, and returns when its fault is in effect. end stops the sidecar and returns its proof.
func (r *run) sidecar(ctx context.Context, node, kind string, args []string) (end func(context.Context) (string, error), err error) {
	id, err := r.engine.run(ctx, map[string]any{
		"Image": r.image, "User": "0:0", "Cmd": args, "Labels": map[string]string{label: r.project}, "HostConfig": sidecar.Needs(kind, node),
	})
	if err != nil && strings.Contains(err.Error(), "unable to apply caps") {
		return nil, fmt.Errorf("%w: the engine itself lacks a capability that is needed", errCannot)
	} else if err != nil {
		return nil, err
	}
	end = func(ctx context.Context) (string, error) {
		err := r.engine.post(ctx, id, "stop", nil)
		said, failed := r.engine.logs(ctx, id)
		_, proof, _ := strings.Cut(said, "proof: ")
		if proof == "none" {
			proof = ""
		}
		return proof, errors.Join(err, failed, r.engine.remove(ctx, id))
	}
	if err := r.engine.awaitEffect(ctx, id); err != nil {
		return nil, errors.Join(fmt.Errorf("sidecar %s: %w", kind, err), r.engine.remove(context.WithoutCancel(ctx), id))
	}
	return end, nil
}

// awaitEffect waits until the fault of a sidecar is in effect.
func (e *engine) awaitEffect(ctx context.Context, id string) error {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	for {
		now, err := e.inspect(ctx, id) // before reading the output, which is complete if the container has ended
		if err != nil {
			return err
		}
		said, err := e.logs(ctx, id)
		_, reason, cannot := strings.Cut(said, "cannot: ")
		switch {
		case err != nil || strings.HasPrefix(said, "on"):
			return err
		case cannot:
			reason, _, _ = strings.Cut(reason, "\n")
			return fmt.Errorf("%w: %s", errCannot, reason)
		case !now.State.Running:
			return errors.New(said)
		}
		if err := pause(ctx, 100*time.Millisecond); err != nil {
			return err
		}
	}
}

// logs returns what a container has printed so far.
func (e *engine) logs(ctx context.Context, id string) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	answer, err := e.open(ctx, http.MethodGet, "/containers/"+id+"/logs?stdout=1&stderr=1", nil)
	if err != nil {
		return "", err
	}
	defer answer.Close()
	var text strings.Builder
	for header := make([]byte, 8); ; { // each piece has a header: the stream, and the length in the last four bytes
		if _, err := io.ReadFull(answer, header); err != nil {
			return strings.TrimSpace(text.String()), nil
		}
		if _, err := io.CopyN(&text, answer, int64(binary.BigEndian.Uint32(header[4:]))); err != nil {
			return "", err
		}
	}
}

// replaced stops the node and runs a copy of its container with another host configuration, because some settings can only be
// changed at the start. proof returns a proof that the fault had an effect, other than the end of the node; it can be nil.
func replaced(what string, change func(host map[string]any) error, proof func(_ context.Context, _ target, id string) (string, error)) func(context.Context, target) (effect, error) {
	return func(ctx context.Context, t target) (effect, error) {
		e := t.run.engine
		if !t.was.keeps(t.dataDir()) {
			return effect{}, fmt.Errorf("%w: the data of %s is not in a volume with a name, so that a copy of its container would not have it", errCannot, t.service())
		}
		var was struct {
			Config, HostConfig map[string]any
		}
		if err := e.do(ctx, http.MethodGet, "/containers/"+t.ID+"/json", nil, &was); err != nil {
			return effect{}, err
		}
		if err := change(was.HostConfig); err != nil {
			return effect{}, err
		}
		spec := was.Config
		spec["HostConfig"], spec["Labels"] = was.HostConfig, map[string]string{label: t.run.project}
		delete(spec, "Hostname")
		places := make(map[string]endpoint)
		for name, place := range t.NetworkSettings.Networks {
			places[name] = endpoint{Aliases: place.Aliases}
		}
		first := was.HostConfig["NetworkMode"].(string)
		spec["NetworkingConfig"] = map[string]any{"EndpointsConfig": map[string]endpoint{first: places[first]}}
		delete(places, first)
		id, err := e.create(ctx, spec)
		if err != nil {
			return effect{}, err
		}
		end := func(ctx context.Context) (string, error) {
			var found string
			var failed error
			if proof != nil {
				found, failed = proof(ctx, t, id)
			}
			now, err := e.inspect(ctx, id) // last, as a restart during the proof resets what that reads
			if now.RestartCount > 0 {
				found, failed = fmt.Sprintf("it ended %d times", now.RestartCount), nil
			}
			return found, errors.Join(failed, err, e.remove(ctx, id))
		}
		for name, place := range places {
			err = errors.Join(err, e.do(ctx, http.MethodPost, "/networks/"+name+"/connect", map[string]any{"Container": id, "EndpointConfig": place}, nil))
		}
		if err = errors.Join(err, e.post(ctx, t.ID, "stop", nil)); err == nil {
			err = e.post(ctx, id, "start", nil)
		}
		return effect{what, end}, err
	}
}

// disk returns the device on which the engine stores its files, such as /etc/hostname of every container.
func disk() (string, error) {
	mounts, err := os.ReadFile("/proc/self/mountinfo")
	if err != nil {
		return "", err
	}
	for line := range strings.Lines(string(mounts)) {
		fields := strings.Fields(line)
		if len(fields) < 5 || fields[4] != "/etc/hostname" {
			continue
		}
		if name := deviceOf("/sys/dev/block/" + fields[2]); name != "" {
			return "/dev/" + name, nil
		}
	}
	return "", fmt.Errorf("%w: the engine's files are on no block device", errCannot)
}

// deviceOf returns the name of the block device that a folder of sysfs describes; empty if it is none. For a partition, it returns the
// whole disk, since the kernel limits only that.
func deviceOf(folder string) string {
	if _, err := os.Stat(folder + "/partition"); err == nil {
		folder += "/.." // of what the symbolic link names
	}
	text, _ := os.ReadFile(folder + "/uevent")
	_, name, _ := strings.Cut(string(text), "DEVNAME=")
	name, _, _ = strings.Cut(name, "\n")
	return name
}

// dataDir returns the directory where the node keeps its data.
func (c container) dataDir() string {
	i := slices.IndexFunc(c.Args, func(a string) bool { return strings.HasPrefix(a, "--data-dir=") })
	if i >= 0 {
		return strings.TrimPrefix(c.Args[i], "--data-dir=")
	}
	return cmp.Or(c.env("KEYQUORUM_DATA_DIR"), "/data")
}
