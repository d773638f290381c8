// Generate compiles the API's Protobuf files and runs the Go plugins on them. It takes the place of protoc, so that Go is
// the only tool needed.
//
//	generate PROTO_FOLDER OUTPUT_FOLDER PLUGIN...
package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"strings"

	"github.com/bufbuild/protocompile"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protodesc"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/pluginpb"
)

const importPath = "portcullis.invalid/portcullis/portcullisv1"

func main() {
	if len(os.Args) < 4 {
		log.Fatal("usage: generate PROTO_FOLDER OUTPUT_FOLDER PLUGIN...")
	}
	request, err := compile(os.Args[1])
	if err != nil {
		log.Fatal(err)
	}
	for _, plugin := range os.Args[3:] {
		if err := run(plugin, request, os.Args[2]); err != nil {
			log.Fatalf("%s: %v", plugin, err)
		}
	}
}

// compile returns the encoded request for a plugin.
func compile(folder string) ([]byte, error) {
	names, err := fs.Glob(os.DirFS(folder), "portcullis/v1/*.proto")
	if err != nil || len(names) == 0 {
		return nil, fmt.Errorf("`%s` has no files in portcullis/v1", folder)
	}
	compiler := protocompile.Compiler{
		Resolver:       protocompile.WithStandardImports(&protocompile.SourceResolver{ImportPaths: []string{folder}}),
		SourceInfoMode: protocompile.SourceInfoStandard,
	}
	files, err := compiler.Compile(context.Background(), names...)
	if err != nil {
		return nil, err
	}
	request := &pluginpb.CodeGeneratorRequest{FileToGenerate: names}
	added := map[string]bool{}
	// Plugins need every file after those that it imports.
	var add func(protoreflect.FileDescriptor)
	add = func(file protoreflect.FileDescriptor) {
		if added[file.Path()] {
			return
		}
		added[file.Path()] = true
		for i := range file.Imports().Len() {
			add(file.Imports().Get(i).FileDescriptor)
		}
		request.ProtoFile = append(request.ProtoFile, protodesc.ToFileDescriptorProto(file))
	}
	var mappings []string
	for _, file := range files {
		add(file)
		mappings = append(mappings, "M"+file.Path()+"="+importPath)
	}
	request.Parameter = new(strings.Join(mappings, ","))
	return proto.Marshal(request)
}

func run(plugin string, request []byte, folder string) error {
	command := exec.Command(plugin)
	command.Stdin, command.Stderr = bytes.NewReader(request), os.Stderr
	output, err := command.Output()
	if err != nil {
		return err
	}
	var response pluginpb.CodeGeneratorResponse
	if err := proto.Unmarshal(output, &response); err != nil {
		return err
	}
	if response.Error != nil {
		return errors.New(response.GetError())
	}
	for _, file := range response.File {
		if err := os.WriteFile(filepath.Join(folder, path.Base(file.GetName())), []byte(file.GetContent()), 0o644); err != nil {
			return err
		}
	}
	return nil
}
