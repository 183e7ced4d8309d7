import org.eclipse.paho.client.mqttv3.MqttClient;
import org.eclipse.paho.client.mqttv3.MqttConnectOptions;
import org.eclipse.paho.client.mqttv3.MqttException;
import org.eclipse.paho.client.mqttv3.persist.MemoryPersistence;

/** {@code PahoLogin URL USERNAME PASSWORD...} connects with Paho's default options, and prints a reason code per password. */
final class PahoLogin {
    public static void main(String[] arguments) throws MqttException {
        for (int at = 2; at < arguments.length; at++) {
            var options = new MqttConnectOptions();
            options.setUserName(arguments[1]);
            options.setPassword(arguments[at].toCharArray());
            var client = new MqttClient(arguments[0], "paho-java-" + at, new MemoryPersistence());
            try {
                client.connect(options);
                client.disconnect();
                System.out.println(0);
            } catch (MqttException refused) {
                System.out.println(refused.getReasonCode());
            }
        }
        // Paho's threads would keep the process alive.
        System.exit(0);
    }
}
