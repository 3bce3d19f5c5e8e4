import java.io.DataInputStream;
import java.net.Socket;
import java.nio.ByteBuffer;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.common.Node;
import org.apache.kafka.common.message.StreamsGroupHeartbeatRequestData;
import org.apache.kafka.common.message.StreamsGroupHeartbeatRequestData.Subtopology;
import org.apache.kafka.common.message.StreamsGroupHeartbeatRequestData.TopicInfo;
import org.apache.kafka.common.message.StreamsGroupHeartbeatRequestData.Topology;
import org.apache.kafka.common.message.StreamsGroupHeartbeatResponseData;
import org.apache.kafka.common.protocol.ApiKeys;
import org.apache.kafka.common.requests.AbstractResponse;
import org.apache.kafka.common.requests.RequestHeader;
import org.apache.kafka.common.requests.StreamsGroupHeartbeatRequest;

/**
 * A member of the streams group "live-streams" that reads a topic, and one of "empty-streams" that leaves at once. Kafka Streams is
 * not among the tools' libraries, so this program sends the heartbeats itself. usage: BOOTSTRAP TOPIC
 */
public class StreamsMember {
    static List<Node> brokers;

    public static void main(String[] args) throws Exception {
        try (Admin admin = Admin.create(Map.<String, Object>of("bootstrap.servers", args[0]))) {
            brokers = List.copyOf(admin.describeCluster().nodes().get());
        }
        send(joining("empty-streams", args[1]));
        send(heartbeat("empty-streams", -1));
        int epoch = send(joining("live-streams", args[1])).memberEpoch();
        while (true) {
            Thread.sleep(500);
            epoch = send(heartbeat("live-streams", epoch)).memberEpoch();
        }
    }

    static StreamsGroupHeartbeatRequestData heartbeat(String group, int epoch) {
        return new StreamsGroupHeartbeatRequestData().setGroupId(group).setMemberId("thread-1").setMemberEpoch(epoch);
    }

    static StreamsGroupHeartbeatRequestData joining(String group, String topic) {
        Subtopology part = new Subtopology().setSubtopologyId("0").setSourceTopics(List.of(topic))
            .setStateChangelogTopics(List.of(new TopicInfo().setName(group + "-counts-changelog")));
        return heartbeat(group, 0).setRebalanceTimeoutMs(60_000).setProcessId("process-1")
            .setActiveTasks(List.of()).setStandbyTasks(List.of()).setWarmupTasks(List.of())
            .setTopology(new Topology().setSubtopologies(List.of(part)));
    }

    // Tries each broker until the group's coordinator answers.
    static StreamsGroupHeartbeatResponseData send(StreamsGroupHeartbeatRequestData request) throws Exception {
        StreamsGroupHeartbeatResponseData response = null;
        for (int attempt = 0; attempt < 300; attempt++) {
            Node broker = brokers.get(attempt % brokers.size());
            RequestHeader header = new RequestHeader(ApiKeys.STREAMS_GROUP_HEARTBEAT, (short) 1, "member", 1);
            ByteBuffer body = new StreamsGroupHeartbeatRequest.Builder(request).build((short) 1).serializeWithHeader(header);
            try (Socket socket = new Socket(broker.host(), broker.port())) {
                socket.getOutputStream().write(ByteBuffer.allocate(4 + body.remaining()).putInt(body.remaining()).put(body).array());
                DataInputStream in = new DataInputStream(socket.getInputStream());
                ByteBuffer answer = ByteBuffer.wrap(in.readNBytes(in.readInt()));
                response = (StreamsGroupHeartbeatResponseData) AbstractResponse.parseResponse(answer, header).data();
            }
            if (response.errorCode() == 0) return response;
            Thread.sleep(100);
        }
        throw new IllegalStateException("no broker has accepted the heartbeat: " + response);
    }
}
