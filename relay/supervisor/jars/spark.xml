<ivy-module version="2.0">
  <info organisation="market.relay" module="spark"/>
  <configurations defaultconfmapping="default->master(*)"><conf name="default"/></configurations>
  <dependencies>
    <dependency org="org.apache.spark" name="spark-sql-kafka-0-10_2.13" rev="4.1.4" transitive="false"/>
    <dependency org="org.apache.spark" name="spark-token-provider-kafka-0-10_2.13" rev="4.1.4" transitive="false"/>
    <dependency org="org.apache.kafka" name="kafka-clients" rev="3.9.1" transitive="false"/>
    <dependency org="org.apache.commons" name="commons-pool2" rev="2.12.1" transitive="false"/>
    <dependency org="org.apache.iceberg" name="iceberg-spark-runtime-4.1_2.13" rev="1.12.0" transitive="false"/>
    <dependency org="org.xerial" name="sqlite-jdbc" rev="3.55.0.0" transitive="false"/>
    <dependency org="org.postgresql" name="postgresql" rev="42.7.15" transitive="false"/>
  </dependencies>
</ivy-module>
