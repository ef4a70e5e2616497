// The parts of unrestorable.rs that still compile, and that no later release pins.

variants!(protocol::access::Denial { Keys { 0: protocol::access::Right }, Lease { 0: protocol::access::Right,
    1: protocol::LeaseId }, Operate, Admin, Node, Forwarder, UserRemoved; _ });
