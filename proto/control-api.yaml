openapi: 3.1.0
info:
  title: Meridian control API
  version: "1"
  description: >-
    Controls a local test cluster. Production nodes do not have this API. Each operation runs the
    `meridian` command named in its description, and returns what that command prints with --json.
    A request body has at most 64 KiB. Requests from web pages are rejected.
  license: { name: Apache-2.0 OR MIT, identifier: Apache-2.0 OR MIT }
servers:
  - url: "{base}"
    variables:
      base:
        default: http://127.0.0.1:7599
        description: MERIDIAN_CONTROL_URL in the output of `meridian local env`.
security:
  - bearer: []
paths:
  /v1/status:
    get:
      operationId: getStatus
      summary: Show Regions, nodes and leaders
      description: "`meridian local status`"
      responses:
        "200":
          description: The status.
          content: { application/json: { schema: { $ref: "#/components/schemas/Status" } } }
        default: { $ref: "#/components/responses/Error" }
  /v1/environment:
    get:
      operationId: getEnvironment
      summary: Get the variables that point AWS clients to the cluster
      description: "`meridian local env`"
      parameters:
        - { name: host, in: query, schema: { type: string }, description: The name by which clients reach the cluster. }
        - { name: region, in: query, schema: { type: string }, description: The default Region. }
      responses:
        "200":
          description: The variables by name.
          content: { application/json: { schema: { type: object, additionalProperties: { type: string } } } }
        default: { $ref: "#/components/responses/Error" }
  /v1/faults:
    get:
      operationId: listFaults
      summary: List the faults in force
      description: "`meridian local faults`"
      parameters:
        - { name: all, in: query, schema: { type: boolean }, description: Also list faults that have ended. }
      responses:
        "200":
          description: The faults, if there are any, and their effects by what they affect.
          content:
            application/json:
              schema:
                type: object
                required: [links, nodes, calls]
                properties:
                  faults: { type: array, items: { $ref: "#/components/schemas/FaultRecord" } }
                  links: { type: array, items: { $ref: "#/components/schemas/InjectedFault" } }
                  nodes: { type: array, items: { $ref: "#/components/schemas/FaultyNode" } }
                  calls: { type: array, items: { $ref: "#/components/schemas/InjectedFault" } }
        default: { $ref: "#/components/responses/Error" }
    post:
      operationId: injectFault
      summary: Inject a fault
      description: "`meridian local FAULT`"
      requestBody:
        required: true
        content:
          application/json:
            schema:
              oneOf:
                - $ref: "#/components/schemas/NodeFault"
                - $ref: "#/components/schemas/ClockFault"
                - $ref: "#/components/schemas/LinkFault"
                - $ref: "#/components/schemas/CallFault"
                - $ref: "#/components/schemas/SlowDiskFault"
                - $ref: "#/components/schemas/LatencyFault"
                - $ref: "#/components/schemas/ConsistencyFault"
            example: { fault: kill, target: us-east-1 }
      responses:
        "200":
          description: The fault. A request that only ends faults has no id.
          content: { application/json: { schema: { $ref: "#/components/schemas/InjectedFault" } } }
        default: { $ref: "#/components/responses/Error" }
    delete:
      operationId: endFaults
      summary: End all faults, start all nodes, and wait until they serve
      description: "`meridian local heal --all`"
      responses:
        "200":
          description: Every node serves.
          content: { application/json: { schema: { $ref: "#/components/schemas/Healed" } } }
        default: { $ref: "#/components/responses/Error" }
  /v1/faults/{id}:
    delete:
      operationId: endFault
      summary: End one fault
      description: "`meridian local heal --id`. For an unknown id, this fails with 409."
      parameters:
        - { name: id, in: path, required: true, schema: { type: integer } }
      responses:
        "200":
          description: The fault has ended. Nodes that it had killed may still be starting.
          content: { application/json: { schema: { $ref: "#/components/schemas/Healed" } } }
        default: { $ref: "#/components/responses/Error" }
  /v1/clock:
    get:
      operationId: getClock
      summary: Show each Region's time
      description: "`meridian local clock show`"
      responses:
        "200": { $ref: "#/components/responses/Clock" }
        default: { $ref: "#/components/responses/Error" }
    post:
      operationId: advanceClock
      summary: Move time forward, and wait for the rotations and deletions that fall due
      description: "`meridian local clock advance`"
      requestBody:
        required: true
        content:
          application/json:
            schema:
              type: object
              required: [advance]
              additionalProperties: false
              properties:
                advance: { $ref: "#/components/schemas/Duration" }
                step: { $ref: "#/components/schemas/Duration" }
                confirm: { type: boolean, description: Accept that keys in their waiting period are deleted. }
            example: { advance: 400d }
      responses:
        "200": { $ref: "#/components/responses/Clock" }
        default: { $ref: "#/components/responses/Error" }
  /v1/promotions:
    post:
      operationId: promote
      summary: Make another Region the primary of a lost Region's keys
      description: "`meridian region promote`"
      requestBody:
        required: true
        content:
          application/json:
            schema:
              type: object
              required: [lost]
              additionalProperties: false
              properties:
                lost: { type: string, description: The lost Region. }
                in: { type: string, description: The new primary. The default is the first other Region. }
            example: { lost: us-east-1, in: eu-west-1 }
      responses:
        "200":
          description: The result for each key.
          content: { application/json: { schema: { $ref: "#/components/schemas/Promotion" } } }
        default: { $ref: "#/components/responses/Error" }
  /v1/calls:
    get:
      operationId: listCalls
      summary: List the newest 10,000 KMS requests, including those that a fault stopped
      description: "`meridian local calls`"
      parameters:
        - { name: after, in: query, schema: { type: integer }, description: List only higher ids. }
      responses:
        "200":
          description: The requests, oldest first.
          content:
            application/json:
              schema:
                type: object
                required: [calls]
                properties:
                  calls: { type: array, items: { $ref: "#/components/schemas/Call" } }
        default: { $ref: "#/components/responses/Error" }
    delete:
      operationId: clearCalls
      summary: Empty the list of requests
      description: "`meridian local calls --clear`"
      responses:
        "200":
          description: The empty list.
          content: { application/json: { schema: { type: object, properties: { calls: { type: array } } } } }
        default: { $ref: "#/components/responses/Error" }
  /v1/snapshot:
    post:
      operationId: takeSnapshot
      summary: Save the cluster's data for later resets
      description: "`meridian local snapshot`"
      responses:
        "200":
          description: It is saved.
          content:
            application/json:
              schema:
                type: object
                properties: { saved: { type: boolean }, warnings: { type: array, items: { type: string } } }
        default: { $ref: "#/components/responses/Error" }
  /v1/reset:
    post:
      operationId: reset
      summary: Return to the snapshot, discarding later keys, faults, time and requests
      description: "`meridian local reset`. Without a snapshot, this fails with 409. `local emulate` takes one at its start."
      responses:
        "200":
          description: Every node serves.
          content:
            application/json:
              schema:
                type: object
                properties: { reset: { type: boolean }, warnings: { type: array, items: { type: string } } }
        default: { $ref: "#/components/responses/Error" }
  /v1/openapi.yaml:
    get:
      operationId: getDescription
      summary: Get this file
      responses:
        "200": { description: This file., content: { application/yaml: {} } }
        default: { $ref: "#/components/responses/Error" }
components:
  securitySchemes:
    bearer:
      type: http
      scheme: bearer
      description: MERIDIAN_CONTROL_TOKEN in the output of `meridian local env`.
  responses:
    Clock:
      description: The time of each Region.
      content:
        application/json:
          schema:
            type: object
            required: [regions]
            properties:
              regions: { type: array, items: { $ref: "#/components/schemas/RegionTime" } }
    Error:
      description: >-
        400 for an invalid request, 401 without the token, 403 from a web page, 404 or 405 for an
        unknown operation, 409 if the cluster refuses or fails it, and 413 for a large body.
      content:
        application/json:
          schema:
            type: object
            required: [error]
            properties:
              error: { type: string }
  schemas:
    Duration: { type: string, examples: [250ms, 30s, 400d] }
    Target:
      type: string
      description: A Region, a node, or a Region's leader.
      examples: [eu-west-1, eu-west-1/2, eu-west-1/leader]
    Names: { type: array, minItems: 1, items: { type: string } }
    NodeFault:
      type: object
      required: [fault, target]
      additionalProperties: false
      properties:
        fault: { enum: [kill, stop, pause, resume, start, isolate, disk-full, disk-hang, disk-free] }
        target: { $ref: "#/components/schemas/Target" }
    ClockFault:
      type: object
      required: [fault, target, offset]
      additionalProperties: false
      properties:
        fault: { const: skew }
        target: { $ref: "#/components/schemas/Target" }
        offset: { type: string, examples: ["+90s", "-5m", "0"] }
    LinkFault:
      type: object
      required: [fault, from, to]
      additionalProperties: false
      properties:
        fault: { enum: [partition, delay, loss, rate, slow-replication] }
        from: { $ref: "#/components/schemas/Target" }
        to: { $ref: "#/components/schemas/Target" }
        one_way: { type: boolean }
        delay: { $ref: "#/components/schemas/Duration", description: Required for delay and slow-replication. }
        jitter: { $ref: "#/components/schemas/Duration", description: Optional for delay. }
        share: { type: string, examples: [5%], description: Required for loss. }
        seed: { type: integer, description: Optional for delay and loss. }
        rate: { type: string, examples: [1mbit], description: Required for rate. }
    CallFault:
      type: object
      description: Needs exactly one of error, delay, disconnect and silence.
      required: [fault]
      additionalProperties: false
      properties:
        fault: { const: fail-calls }
        error: { type: string, examples: [ThrottlingException] }
        delay: { $ref: "#/components/schemas/Duration" }
        disconnect: { type: boolean }
        silence: { type: boolean }
        after: { type: boolean, description: Let the request take effect first. }
        operation: { $ref: "#/components/schemas/Names" }
        region: { $ref: "#/components/schemas/Names" }
        key: { $ref: "#/components/schemas/Names" }
        caller: { $ref: "#/components/schemas/Names" }
        service: { $ref: "#/components/schemas/Names" }
        share: { type: string, examples: [20%] }
        seed: { type: integer, description: Repeats the choices of share. }
        skip: { type: integer, description: Let so many matching requests pass first. }
        times: { type: integer, description: End after so many requests. }
        flap: { $ref: "#/components/schemas/Duration" }
        for: { $ref: "#/components/schemas/Duration" }
    SlowDiskFault:
      type: object
      required: [fault, target, delay]
      additionalProperties: false
      properties:
        fault: { const: disk-slow }
        target: { $ref: "#/components/schemas/Target" }
        delay: { $ref: "#/components/schemas/Duration" }
    LatencyFault:
      type: object
      required: [fault, preset]
      additionalProperties: false
      properties:
        fault: { const: latency }
        preset: { const: aws }
    ConsistencyFault:
      type: object
      required: [fault]
      additionalProperties: false
      properties:
        fault: { const: eventual-consistency }
        delay: { $ref: "#/components/schemas/Duration" }
        requests: { type: integer }
        alternate: { type: boolean }
        operation: { $ref: "#/components/schemas/Names" }
        region: { $ref: "#/components/schemas/Names" }
        key: { $ref: "#/components/schemas/Names" }
        caller: { $ref: "#/components/schemas/Names" }
        for: { $ref: "#/components/schemas/Duration" }
    FaultEffect:
      type: object
      description: Each fault has only the fields that apply to it.
      properties:
        id: { type: integer }
        seed: { type: integer }
        fault: { type: string }
        delay_us: { type: integer }
        jitter_us: { type: integer }
        ppm: { type: integer }
        bits_per_s: { type: integer }
        delay_ms: { type: integer }
        skew_ms: { type: integer }
        code: { type: string }
        requests: { type: integer }
        alternate: { type: boolean }
        services: { type: array, items: { type: string } }
        operations: { type: array, items: { type: string } }
        regions: { type: array, items: { type: string } }
        keys: { type: array, items: { type: string } }
        callers: { type: array, items: { type: string } }
        aliases: { type: array, items: { $ref: "#/components/schemas/AliasTarget" } }
        share_ppm: { type: integer }
        skip: { type: integer }
        times: { type: integer }
        for_ms: { type: integer }
        flap_ms: { type: integer }
        way: { enum: [both, one-way] }
        moment: { enum: [before, after] }
    InjectedFault:
      type: object
      allOf: [{ $ref: "#/components/schemas/FaultEffect" }]
      properties:
        action: { type: string }
        nodes: { type: array, items: { type: string } }
        from: { type: string }
        to: { type: string }
        isolated: { type: string }
        latency: { type: array, items: { type: string } }
        warnings: { type: array, items: { type: string } }
    FaultRecord:
      type: object
      allOf: [{ $ref: "#/components/schemas/FaultEffect" }]
      required: [id, seed, kind, fault, description, hits, active]
      properties:
        description: { type: string }
        hits: { type: [integer, "null"] }
        matches: { type: [integer, "null"] }
        active: { type: boolean }
        age_ms: { type: integer }
        lasted_ms: { type: integer }
        nodes: { type: array, items: { $ref: "#/components/schemas/NodeName" } }
        from: { type: array, items: { $ref: "#/components/schemas/NodeName" } }
        to: { type: array, items: { $ref: "#/components/schemas/NodeName" } }
        kind: { enum: [process, node, link, call] }
    AliasTarget:
      type: object
      properties:
        region: { type: string }
        alias: { type: string }
        key: { type: string }
    NodeName:
      type: object
      properties:
        region: { type: string }
        id: { type: integer }
    FaultyNode:
      type: object
      properties:
        node: { type: string }
        disk_full: { type: boolean }
        skew_ms: { type: integer }
        process: { type: object, properties: { state: { type: string }, how: { type: string } } }
    Healed:
      type: object
      properties:
        healed: { type: string }
        fault: { $ref: "#/components/schemas/FaultRecord" }
    Promotion:
      type: object
      properties:
        access_keys: { type: string }
        keys: { type: array, items: { $ref: "#/components/schemas/PromotedKey" } }
        promoted_elsewhere:
          description: The keys that have no replica in the promoted Region, by their new primary.
          type: object
          additionalProperties: { type: array, items: { $ref: "#/components/schemas/PromotedKey" } }
        keys_elsewhere:
          description: The number of keys that still have the lost primary, by each Region with a replica.
          type: [object, "null"]
          additionalProperties: { type: integer }
    PromotedKey:
      type: object
      properties:
        key: { type: string }
        promoted: { type: boolean }
        detail: { type: string }
    RegionTime:
      type: object
      properties:
        region: { type: string }
        time: { type: string }
        time_ms: { type: integer }
        offset_ms: { type: integer }
        due: { type: integer }
        under_way: { type: integer }
    Peer:
      type: object
      properties:
        region: { type: string }
        role: { type: string }
        last_heard_ms: { type: [integer, "null"] }
        lag: { type: [integer, "null"] }
        alarms: { type: array, items: { type: string } }
        rotations_waiting: { type: integer }
        rotations_held_up: { type: array, items: { type: string } }
        canary_age_ms: { type: [integer, "null"] }
        incarnation: { type: string }
        refused: { type: object, additionalProperties: { type: integer } }
        last_refusal: { type: [string, "null"] }
        isolated: { type: boolean }
        level: { type: [integer, "null"] }
    Services:
      type: object
      properties:
        emulator: { type: string }
        unchecked: { type: object, additionalProperties: { type: integer } }
        replication_failures: { type: object, additionalProperties: { type: integer } }
    Status:
      type: object
      required: [endpoint, regions, faults]
      properties:
        endpoint: { type: string }
        data_dir: { type: string }
        supervisor_pid: { type: integer }
        unmarked_requests:
          description: For each Region, the KMS requests of clients other than the pytest plugin's process.
          type: object
          additionalProperties: { type: integer }
        deployment: { type: string }
        console: { type: [string, "null"] }
        links: { type: array, items: { $ref: "#/components/schemas/InjectedFault" } }
        services: { $ref: "#/components/schemas/Services" }
        faults: { type: array, items: { type: string } }
        regions:
          type: array
          items:
            type: object
            required: [name, nodes]
            properties:
              name: { type: string }
              availability: { type: string, enum: [healthy, degraded, down, unknown] }
              alarms: { type: array, items: { type: string } }
              leader: { type: [integer, "null"] }
              role: { type: string }
              endpoint: { type: [string, "null"] }
              term: { type: [integer, "null"] }
              applied: { type: [integer, "null"] }
              members: { type: array, items: { type: integer } }
              keys: { type: [integer, "null"] }
              peers: { type: array, items: { $ref: "#/components/schemas/Peer" } }
              nodes:
                type: array
                items:
                  type: object
                  required: [id, state, ready]
                  properties:
                    id: { type: integer }
                    state: { enum: [running, paused, killed, exited] }
                    ready: { type: boolean }
                    how: { type: string }
                    pid: { type: [integer, "null"] }
                    restarts: { type: integer }
                    disk_full: { type: boolean }
                    skew_ms: { type: integer }
                    api: { type: string }
                    raft:
                      type: [object, "null"]
                      additionalProperties: true
                      description: The node's own report, as `meridian region status --json` prints it.
    Call:
      type: object
      required: [id, time_ms, region, operation, caller, client]
      properties:
        id: { type: integer }
        time_ms: { type: integer, description: The time of arrival since 1970. }
        region: { type: string }
        operation: { type: string }
        caller: { type: string, description: The access key id. }
        client: { type: string, description: The first word of the User-Agent. }
        key: { type: [string, "null"], description: The KeyId of the request. }
        fault: { type: [string, "null"], description: The fault of fail-calls that it met. }
        status: { type: [integer, "null"], description: The HTTP status. Null without a response. }
        error: { type: [string, "null"], description: The error code of the response. }
        duration_ms: { type: [integer, "null"], description: Null while the request is pending. }
