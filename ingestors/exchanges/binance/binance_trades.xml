<?xml version="1.0" encoding="UTF-8" standalone="yes"?>
<!-- The one message of Binance's binary trade streams that is read here: ids, places and kinds of its fields. -->
<sbe:messageSchema xmlns:sbe="http://fixprotocol.io/2016/sbe" package="binance_trades" id="1" version="0"
                   byteOrder="littleEndian">
    <types>
        <composite name="messageHeader">
            <type name="blockLength" primitiveType="uint16"/>
            <type name="templateId" primitiveType="uint16"/>
            <type name="schemaId" primitiveType="uint16"/>
            <type name="version" primitiveType="uint16"/>
        </composite>
        <composite name="groupSizeEncoding">
            <type name="blockLength" primitiveType="uint16"/>
            <type name="numInGroup" primitiveType="uint32" maxValue="2147483647"/>
        </composite>
        <composite name="shortText">
            <type name="length" primitiveType="uint8"/>
            <type name="varData" length="0" primitiveType="uint8" characterEncoding="UTF-8"/>
        </composite>
        <enum name="YesNo" encodingType="uint8">
            <validValue name="NO">0</validValue>
            <validValue name="YES">1</validValue>
        </enum>
    </types>
    <!-- Times count microseconds; a number is its mantissa times ten to the exponent of its kind. -->
    <sbe:message name="TradesStreamEvent" id="10000">
        <field id="1" name="eventTime" type="int64"/>
        <field id="2" name="transactTime" type="int64"/>
        <field id="3" name="priceExponent" type="int8"/>
        <field id="4" name="qtyExponent" type="int8"/>
        <group id="100" name="trades" dimensionType="groupSizeEncoding">
            <field id="1" name="id" type="int64"/>
            <field id="2" name="price" type="int64"/>
            <field id="3" name="qty" type="int64"/>
            <field id="4" name="isBuyerMaker" type="YesNo"/>
        </group>
        <data id="200" name="symbol" type="shortText"/>
    </sbe:message>
</sbe:messageSchema>
