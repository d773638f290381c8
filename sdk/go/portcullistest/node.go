package portcullistest

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"syscall"
	"time"
)

const (
	startTimeout = 2 * time.Minute
	stopTimeout  = 30 * time.Second
	pollEvery    = 20 * time.Millisecond
)

// Node is a running `portcullis dev` with one node, without TLS, or the node at PORTCULLIS_TEST_ENDPOINT.
type Node struct {
	// Endpoint is the `host:port` for clients.
	Endpoint string

	caFile, apiKey string
	// dev is nil for a node that was already running.
	dev *exec.Cmd
	// exited is closed once dev has exited.
	exited chan struct{}
	pid    int
}

// attachOrStart returns the node at PORTCULLIS_TEST_ENDPOINT, or else starts one.
func attachOrStart() (*Node, error) {
	endpoint := os.Getenv("PORTCULLIS_TEST_ENDPOINT")
	if endpoint == "" {
		return start()
	}
	key := os.Getenv("PORTCULLIS_API_KEY")
	if file := os.Getenv("PORTCULLIS_API_KEY_FILE"); key == "" && file != "" {
		contents, err := os.ReadFile(file)
		if err != nil {
			return nil, fmt.Errorf("cannot read PORTCULLIS_API_KEY_FILE: %w", err)
		}
		key = string(contents)
	}
	return &Node{Endpoint: endpoint, caFile: os.Getenv("PORTCULLIS_CA_FILE"), apiKey: strings.TrimSpace(key)}, nil
}

func start(flags ...string) (*Node, error) {
	folder, err := os.MkdirTemp("", "portcullistest-")
	if err != nil {
		return nil, err
	}
	// The data is not in this folder: `dev` has its own, which it removes even if the test process dies.
	defer os.RemoveAll(folder)
	log, err := os.Create(filepath.Join(folder, "log"))
	if err != nil {
		return nil, err
	}
	defer log.Close()

	readyFile := filepath.Join(folder, "ready")
	dev := exec.Command(cmp.Or(os.Getenv("PORTCULLIS_BIN"), "portcullis"), "dev", "--nodes", "1", "--base-port", "0", "--ready-file", readyFile)
	dev.Args = append(dev.Args, flags...)
	// The node would take the developer's settings for another cluster as its own.
	dev.Env = slices.DeleteFunc(os.Environ(), func(variable string) bool { return strings.HasPrefix(variable, "PORTCULLIS_") })
	dev.Stdout, dev.Stderr, dev.SysProcAttr = log, log, stopWithParent()
	n := &Node{dev: dev, exited: make(chan struct{})}
	if err := n.spawn(); err != nil {
		return nil, fmt.Errorf("cannot run portcullis; put it on the path, or set PORTCULLIS_BIN: %w", err)
	}
	if err := n.awaitReady(readyFile); err != nil {
		n.Stop()
		output, _ := os.ReadFile(log.Name())
		return nil, fmt.Errorf("`portcullis dev` did not start: %w\n%s", err, output)
	}
	return n, nil
}

func (n *Node) spawn() error {
	started := make(chan error)
	go func() {
		// Linux sends the signal of stopWithParent when the starting thread ends, so the thread must outlive the child.
		runtime.LockOSThread()
		defer runtime.UnlockOSThread()
		defer close(n.exited)
		err := n.dev.Start()
		started <- err
		if err == nil {
			n.dev.Wait()
		}
	}()
	return <-started
}

func (n *Node) awaitReady(file string) error {
	timeout := time.After(startTimeout)
	for {
		if text, err := os.ReadFile(file); err == nil {
			var ready struct {
				Nodes []struct {
					Client string
					PID    int
				}
			}
			if json.Unmarshal(text, &ready) != nil || len(ready.Nodes) != 1 {
				return errors.New("its ready file does not list one node")
			}
			n.Endpoint, n.pid = ready.Nodes[0].Client, ready.Nodes[0].PID
			return nil
		}
		select {
		case <-n.exited:
			return fmt.Errorf("it ended with %v", n.dev.ProcessState)
		case <-timeout:
			return fmt.Errorf("it was not ready after %v", startTimeout)
		case <-time.After(pollEvery):
		}
	}
}

// Stop stops the node, removes its data and waits for both. It may be called repeatedly. It does nothing to
// the node at PORTCULLIS_TEST_ENDPOINT.
func (n *Node) Stop() {
	if n.dev == nil {
		return
	}
	// The signals fail only if the process has already exited.
	n.dev.Process.Signal(syscall.SIGTERM)
	select {
	case <-n.exited:
		return
	case <-time.After(stopTimeout):
	}
	// A killed `dev` would leave its node running.
	if n.pid > 0 {
		if node, err := os.FindProcess(n.pid); err == nil {
			node.Kill()
		}
	}
	n.dev.Process.Kill()
	<-n.exited
}
