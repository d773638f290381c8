package portcullis

import (
	"encoding/json"
	"errors"
	"io/fs"
	"os"
	"testing"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
)

func methods(t *testing.T) map[string]protoreflect.MethodDescriptor {
	all := map[string]protoreflect.MethodDescriptor{}
	protoregistry.GlobalFiles.RangeFilesByPackage("portcullis.v1", func(file protoreflect.FileDescriptor) bool {
		for i := range file.Services().Len() {
			methods := file.Services().Get(i).Methods()
			for j := range methods.Len() {
				name := string(methods.Get(j).Name())
				if all[name] != nil {
					t.Errorf("two services have the method %s", name)
				}
				all[name] = methods.Get(j)
			}
		}
		return true
	})
	return all
}

func requestOf(method protoreflect.MethodDescriptor) proto.Message {
	request, _ := protoregistry.GlobalTypes.FindMessageByName(method.Input().FullName())
	return request.New().Interface()
}

func TestTheTablesNameExistingMethods(t *testing.T) {
	all := methods(t)
	for _, table := range []map[string]bool{decisions, otherReads, unkeyedWrites, otherRemovals, endless} {
		for name := range table {
			if all[name] == nil {
				t.Errorf("there is no method %s", name)
			}
		}
	}
}

func TestTheClientRepeatsWhatTheServiceConfigRepeats(t *testing.T) {
	text, err := os.ReadFile("../../examples/service-config.json")
	if errors.Is(err, fs.ErrNotExist) {
		t.Skip("the module is outside its repository")
	}
	var config struct {
		MethodConfig []struct{ Name []struct{ Method string } }
	}
	if err := json.Unmarshal(text, &config); err != nil {
		t.Fatal(err)
	}
	repeated := set("LocateTenants")
	for _, name := range config.MethodConfig[0].Name {
		repeated[name.Method] = true
	}
	for name, method := range methods(t) {
		if !method.IsStreamingClient() && !method.IsStreamingServer() && policyOf(name, requestOf(method)).isUnrepeatable == repeated[name] {
			t.Errorf("policy.go and examples/service-config.json disagree on whether %s may be repeated", name)
		}
	}
}
