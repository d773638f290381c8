package portcullistest

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"testing"
	"time"

	pb "portcullis.invalid/portcullis/portcullisv1"
)

func TestMain(m *testing.M) {
	if os.Getenv("HOLD_NODE") != "" {
		node, err := start()
		if err != nil {
			panic(err)
		}
		fmt.Println(node.Endpoint)
		io.Copy(io.Discard, os.Stdin)
		return
	}
	os.Exit(Run(m))
}

func TestEachClientHasItsOwnTenant(t *testing.T) {
	for range 2 {
		if err := NewClient(t).CreateRole(t.Context(), "viewer", []string{"document#view"}); err != nil {
			t.Fatal(err)
		}
	}
}

func TestARunningNodeKeepsRunningAndLosesEachTenant(t *testing.T) {
	data := t.TempDir()
	secured, err := start("--secure", "--data-dir", data)
	if err != nil {
		t.Fatal(err)
	}
	defer secured.Stop()
	t.Setenv("PORTCULLIS_BIN", "/no/such/file")
	t.Setenv("PORTCULLIS_TEST_ENDPOINT", secured.Endpoint)
	t.Setenv("PORTCULLIS_CA_FILE", filepath.Join(data, "node-1/tls/ca.crt"))
	t.Setenv("PORTCULLIS_API_KEY_FILE", filepath.Join(data, "admin.key"))
	node, err := attachOrStart()
	if err != nil {
		t.Fatal(err)
	}
	count := func(t *testing.T) int {
		listed, err := pb.NewTenantsClient(node.connect(t)).ListTenants(t.Context(), &pb.ListTenantsRequest{})
		if err != nil {
			t.Fatal(err)
		}
		return len(listed.Tenants)
	}
	before := count(t)
	t.Run("two tenants", func(t *testing.T) {
		for range 2 {
			client := node.NewClient(t)
			if err := client.CreateRole(t.Context(), "viewer", []string{"document#view"}); err != nil {
				t.Fatal(err)
			}
			client.Close()
		}
		if count(t) != before+2 {
			t.Error("the tenants are not on the running node")
		}
	})
	node.Stop()
	if count(t) != before {
		t.Error("a tenant remains")
	}
}

func TestStopEndsTheNodeAndRemovesItsData(t *testing.T) {
	folder := t.TempDir()
	t.Setenv("TMPDIR", folder)
	node := Start(t)
	node.Stop()
	if !isGone(node.Endpoint, folder) {
		t.Fatal("the node or its data remains")
	}
}

func TestTheNodeEndsWithAKilledTestProcess(t *testing.T) {
	if runtime.GOOS != "linux" {
		t.Skip("only Linux signals a child when its parent dies")
	}
	folder := t.TempDir()
	holder := exec.Command(os.Args[0])
	holder.Env = append(os.Environ(), "HOLD_NODE=1", "TMPDIR="+folder)
	holder.Stderr = os.Stderr
	holder.StdinPipe()
	output, _ := holder.StdoutPipe()
	if err := holder.Start(); err != nil {
		t.Fatal(err)
	}
	endpoint, err := bufio.NewReader(output).ReadString('\n')
	holder.Process.Kill()
	holder.Wait()
	if err != nil {
		t.Fatal(err)
	}
	for began := time.Now(); !isGone(strings.TrimSpace(endpoint), folder); time.Sleep(pollEvery) {
		if time.Since(began) > startTimeout {
			t.Fatal("the node or its data remains")
		}
	}
}

func TestAFailedStartIsExplained(t *testing.T) {
	for binary, expected := range map[string]string{"/no/such/file": "set PORTCULLIS_BIN", "false": "exit status 1"} {
		t.Setenv("PORTCULLIS_BIN", binary)
		if _, err := start(); err == nil || !strings.Contains(err.Error(), expected) {
			t.Errorf("%s: %v", binary, err)
		}
	}
}

func isGone(endpoint, folder string) bool {
	if entries, _ := os.ReadDir(folder); len(entries) > 0 {
		return false
	}
	connection, err := net.Dial("tcp", endpoint)
	if err == nil {
		connection.Close()
	}
	return err != nil
}
