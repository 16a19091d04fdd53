package rpc

import (
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
)

// Methods has all RPCs of the protos, by their paths. It does not depend on the tables.
var Methods = func() map[string]protoreflect.MethodDescriptor {
	all := make(map[string]protoreflect.MethodDescriptor)
	for _, pkg := range []protoreflect.FullName{"keyquorum.v1", "keyquorum.peer.v1"} {
		protoregistry.GlobalFiles.RangeFilesByPackage(pkg, func(file protoreflect.FileDescriptor) bool {
			for s := range file.Services().Len() {
				service := file.Services().Get(s)
				for m := range service.Methods().Len() {
					method := service.Methods().Get(m)
					all["/"+string(service.FullName())+"/"+string(method.Name())] = method
				}
			}
			return true
		})
	}
	return all
}()

// OnStreams reports whether a call stream serves an RPC.
func (s Services) OnStreams(path string) bool {
	_, ok := s.streamedMethods()[path]
	return ok
}
